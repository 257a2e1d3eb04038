import Dunlin
import DunlinClientCommands
import DunlinHTTPAccess

extension NodeProcess {
    /// The node's configuration with the clients for `--auth-url` and `--jwt-key-url`. Sends no request.
    ///
    /// - Throws: `NodeError` if the header file or the CA file cannot be used.
    func configurationWithHTTPAccess() throws -> ClusterNodeConfiguration {
        var configuration: ClusterNodeConfiguration = self.configuration
        let access: AccessOptions = self.options.access
        do {
            if let service: HTTPAuthConfiguration = access.service.configuration {
                configuration.broker.access.service = try HTTPAuthService(service, logger: self.logger)
            }
            if let url: SecretURL = access.jwtKeyUrl {
                configuration.broker.access.jwt?.keySource = try HTTPKeySource(
                    url: url.text,
                    caFile: access.service.authTlsCa?.path,
                    timeoutSeconds: access.service.authTimeout
                )
            }
        } catch {
            throw NodeError.noHTTPAccess(reason: "\(error)")
        }
        return configuration
    }
}
