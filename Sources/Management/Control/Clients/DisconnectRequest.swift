package import LocalBroker

/// Disconnects a client from the node. It can also ban the client for a while, or end its session.
package struct DisconnectRequest: ControlRequest {
    package static let command = "disconnect"
    package static let temporaryBanSeconds = 0...86_400

    package var id: String
    /// The duration of the ban in seconds; 0 lifts a ban.
    package var temporaryBan: Int?
    package var endsSession: Bool

    private enum CodingKeys: String, CodingKey {
        case id
        case temporaryBan = "keepOut"
        case endsSession
    }

    package init(id: String, temporaryBan: Int? = nil, endsSession: Bool = false) {
        self.id = id
        self.temporaryBan = temporaryBan
        self.endsSession = endsSession
    }

    package struct Response: Codable, Equatable, Sendable {
        /// Whether the client was connected to this node or had a session on it.
        package var found: Bool
        /// True if `temporaryBan` is in force but would be undone by a restart, because a write failed.
        package var storageFailed: Bool?
    }

    /// - Throws: `ControlFailure` if the duration of the ban is out of range.
    package func respond(by broker: Broker) async throws -> Response {
        var storageFailed: Bool?
        if let temporaryBan {
            guard Self.temporaryBanSeconds.contains(temporaryBan) else {
                throw ControlFailure(
                    "the ban duration must be between 0 and \(Self.temporaryBanSeconds.upperBound) seconds"
                )
            }
            // Ban the client first, because it may reconnect immediately.
            if await !broker.banTemporarily(self.id, forSeconds: temporaryBan) { storageFailed = true }
        }
        let found: Bool = await self.endsSession ? broker.deleteSession(self.id) : broker.disconnect(self.id)
        return Response(found: found, storageFailed: storageFailed)
    }
}
