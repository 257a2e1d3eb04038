import Logging
import NIOCore
import Protocol
import Support

/// Log lines about a client. None is composed before it is certain that it will be written.
extension Connection {
    /// Logs what the client did, unless clients have caused too many lines.
    ///
    /// - Parameter allowance: the budget for such lines.
    func log(
        _ level: Logger.Level,
        _ text: @autoclosure () -> String,
        in allowance: WritableKeyPath<ShardLimits, Allowance> = \.clientLines
    ) {
        guard self.shard.logger.logLevel <= level,
            let unsaid = self.shard.limits[keyPath: allowance].takeLine(self.shard.now)
        else { return }
        var metadata = self.metadata
        if unsaid > 0 { metadata["unsaid"] = "\(unsaid)" }
        self.shard.logger.log(level: level, "\(text())", metadata: metadata)
    }

    /// The client's identifier, address and user.
    var metadata: Logger.Metadata {
        var metadata: Logger.Metadata = [
            "client": "\(self.clientID.logged)", "address": "\(self.remoteAddress?.plainDescription ?? "unknown")",
        ]
        if let user = self.clientAccess?.userName ?? self.login?.userName, !user.isEmpty {
            metadata["user"] = "\(user.logged)"
        }
        return metadata
    }

    /// Logs, at most once a minute, that messages for the client are dropped.
    func logDrop(_ reason: String) {
        guard self.dropLines.take(self.shard.now) else { return }
        self.log(.warning, "dropping messages for a client: \(reason)")
    }

    /// Logs that the client broke a rule. If a packet was too large, a setting may be the cause, and is named.
    func logMistake(_ error: ProtocolError) {
        guard error.reason == .packetTooLarge else {
            self.log(.info, "disconnecting client: protocol error: \(error)")
            return
        }
        let configuration = self.shard.shared.configuration
        let isConnect =
            self.core.phase == .awaitingConnect && configuration.maximumConnectSize < configuration.maximumPacketSize
        let setting = isConnect ? "--max-connect-size" : "--max-packet-size"
        self.log(.warning, "disconnecting client: \(error.message) (setting: \(setting))")
    }

    func logConnected() {
        self.shard.logger.debug("client connected", metadata: self.metadata)
    }

    /// Must be called before the connection loses its session, and with it the client identifier.
    func logDisconnected() {
        self.shard.logger.debug("client disconnected: \(self.ending)", metadata: self.metadata)
    }
}
