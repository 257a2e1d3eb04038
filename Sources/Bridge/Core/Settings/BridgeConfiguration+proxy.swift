package import DunlinClient
import Support

extension BridgeConfiguration {
    /// The parsed address of the proxy, if there is one. Errors never quote it, because it may contain a password.
    package func proxyAddress() throws(BridgeConfigurationError) -> ServerAddress? {
        guard let text: String = self.proxy else { return nil }
        guard !text.contains("@") else {
            throw self.invalid(
                "proxy",
                "the address cannot contain credentials; set proxy-user and proxy-password-file"
            )
        }
        let rest: Substring = text.trimmingPrefix("http://")
        guard text.hasPrefix("http://"), text.unicodeScalars.allSatisfy(\.isVisible), !text.contains("?"),
            let endpoint = HostPort(argument: String(rest.last == "/" ? rest.dropLast() : rest))
        else {
            throw self.invalid("proxy", "expected an http URL without a path, such as http://proxy.example.org:3128")
        }
        return ServerAddress(.tcp, host: endpoint.host, port: endpoint.port ?? 80)
    }

    func validateProxy() throws(BridgeConfigurationError) {
        if try self.proxyAddress() == nil, self.proxyUserName != nil {
            throw self.invalid("proxy-user", "no proxy is set; set proxy, or remove this setting")
        }
        if self.proxyUserName?.contains(":") == true {
            throw self.invalid("proxy-user", "HTTP does not allow a colon in a user name; set proxy-password-file")
        }
        if self.proxyPassword != nil, self.proxyPasswordFile != nil {
            throw self.invalid("proxy-password", "proxy-password-file is also set; remove one of them")
        }
        if self.proxyPassword != nil || self.proxyPasswordFile != nil, self.proxyUserName == nil {
            let key: String = self.proxyPassword == nil ? "proxy-password-file" : "proxy-password"
            throw self.invalid(key, "a password needs a user name; set proxy-user")
        }
    }
}
