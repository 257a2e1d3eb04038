import Logging
import NIOCore
import Protocol
import Support
import Synchronization

/// Log lines about a client. A line's text is built only if the line will be written.
extension Connection {
    /// Logs what the client did, unless clients have caused too many lines.
    ///
    /// - Parameter rateLimit: the budget for such lines.
    func log(
        _ level: Logger.Level,
        _ text: @autoclosure () -> String,
        in rateLimit: WritableKeyPath<ShardLimits, WindowedRateLimit> = \.clientLines,
        times: Int = 1
    ) {
        guard self.shard.logger.logLevel <= level,
            let unsaid = self.shard.limits[keyPath: rateLimit].takeLine(self.shard.now)
        else { return }
        var metadata = self.metadata
        if times > 1 { metadata["times"] = "\(times)" }
        if unsaid > 0 { metadata["unsaid"] = "\(unsaid)" }
        self.shard.logger.log(level: level, "\(text())", metadata: metadata)
    }

    /// The client's identifier, address and user.
    var metadata: Logger.Metadata {
        var metadata: Logger.Metadata = [
            "client": "\(self.clientID.logged)", "address": "\(self.remoteAddress?.unmappedDescription ?? "unknown")",
        ]
        if let user = self.clientAccess?.userName ?? self.login?.userName, !user.isEmpty {
            metadata["user"] = "\(user.logged)"
        }
        return metadata
    }

    /// Logs, at most once a minute, that messages for the client are dropped.
    func logDrop(_ reason: String) {
        guard self.traffic.mayLogDrop(now: self.shard.now) else { return }
        self.log(.warning, "dropping messages for a client: \(reason)")
    }

    /// Logs a protocol error. If a packet was too large, the line names the setting that may be the cause.
    func logProtocolError(_ error: ProtocolError) {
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

    func logTakeover(of session: Session, by requester: SessionRequester) {
        guard !self.isBridgeLink else { return }
        switch self.report(.takenOver, of: session) {
        case .event:
            self.log(.info, "session taken over: the same client ID connected \(requester)", in: \.takeoverLines)
        case .summary(let times):
            let advice: String = "two clients probably share this client ID, and each needs its own"
            self.log(.warning, "session taken over repeatedly: \(advice); last connected \(requester)", times: times)
        case .nothing: break
        }
    }

    /// Refuses a client whose session another node did not release. Most repetitions are logged at `debug` only.
    func refuseFailedMigration(of session: Session, _ reason: ReasonCode) {
        let level: Logger.Level = self.report(.refused, of: session) == .nothing ? .debug : .warning
        let text: String = "client refused: its session on another node cannot be taken over"
        self.refuse(reason, reason == .notAuthorized ? Self.otherUserRefusal : text, level)
    }

    static let otherUserRefusal: String = """
        client refused: the session for this client ID belongs to another user; give the client its own ID, or delete \
        the session with '\(ProgramName.current) session delete'
        """

    private func report(_ event: TakeoverHistory.Event, of session: Session) -> TakeoverHistory.Report {
        let clientID: ClientID = session.clientID
        let now: NIODeadline = self.shard.now
        return self.shard.shared.directory.takeovers.withLock { $0.record(event, of: clientID, now: now) }
    }

    func logConnected() {
        self.shard.logger.debug("client connected", metadata: self.metadata)
    }

    /// Logs the disconnection. Call it while the connection still has its session, which holds the client identifier.
    func logDisconnected() {
        self.shard.logger.debug("client disconnected: \(self.ending)", metadata: self.metadata)
    }
}

extension SocketAddress {
    /// The address as text, with an IPv4-mapped address such as `::ffff:10.0.0.50` shown as plain IPv4. A listener on
    /// all addresses sees IPv4 clients in the mapped form.
    fileprivate var unmappedDescription: String {
        guard let host: String = self.ipAddress, host.hasPrefix("::ffff:"), let port: Int = self.port else {
            return self.plainDescription
        }
        return "\(host.dropFirst(7)):\(port)"
    }
}
