import DunlinClient

extension BridgeConfiguration.Service {
    /// Recognizes a cloud service by its host name.
    init(host: String) {
        let labels: [Substring] = host.lowercased().split(separator: ".")
        // The China regions add ".cn".
        let global: ArraySlice<Substring> = labels.dropLast(labels.last == "cn" ? 1 : 0)
        if global.suffix(2) == ["amazonaws", "com"], global.dropLast(3).last == "iot" {
            self = .aws
        } else if labels.suffix(3) == ["eventgrid", "azure", "net"] {
            self = .eventGrid
        } else if labels.suffix(2) == ["azure-devices", "net"] {
            self = .iotHub
        } else {
            self = .generic
        }
    }
}

extension BridgeConfiguration {
    /// The configured service, or else the first one that an address belongs to.
    func resolvedService(_ servers: [ServerAddress]) -> Service {
        self.service ?? servers.map { Service(host: $0.host) }.first { $0 != .generic } ?? .generic
    }

    /// The settings with the connection parameters that the service accepts.
    func adjusted(for service: Service) -> BridgeConfiguration {
        var result: BridgeConfiguration = self
        result.service = service
        let keepAlive: Duration = self.keepAlive == .zero ? .seconds(UInt16.max) : self.keepAlive
        switch service {
        case .generic:
            return result
        case .aws:
            result.keepAlive = min(max(keepAlive, .seconds(30)), .seconds(1200))
            result.sessionExpiry = min(self.sessionExpiry, .seconds(3600))
        case .eventGrid:
            result.keepAlive = min(keepAlive, .seconds(1160))
            result.sessionExpiry = min(self.sessionExpiry, .seconds(8 * 3600))
        case .iotHub:
            result.keepAlive = min(keepAlive, .seconds(1177))
            result.version = .v311
        }
        // Event Grid refuses a CONNECT with user properties, and none of the services would accept the offer.
        (result.triesBridgeProtocol, result.usesCompression) = (false, false)
        return result
    }
}
