package import LocalBroker
import Protocol
import Support

/// Uploads one part of an `ImportBatch`. The node imports the batch when it has the last part.
package struct ImportRequest: ControlRequest {
    package static let command: String = "import"
    /// The size of one part, which leaves room for its base64 encoding within `ControlMessage.requestBytesMax`.
    package static let partBytes: Int = 700_000

    /// The counts of a batch, or of a whole import.
    package struct Response: Codable, Equatable, Sendable {
        private static let reasonsMax: Int = 20

        package var retained: Int = 0
        package var sessions: Int = 0
        package var subscriptions: Int = 0
        package var messages: Int = 0
        package var existingRetained: Int = 0
        package var existingSessions: Int = 0
        package var refused: Int = 0
        /// The reasons for the first few refusals.
        package var reasons: [String] = []

        package enum CodingKeys: String, CodingKey {
            case retained, sessions, subscriptions, messages, refused, reasons
            case existingRetained = "existing_retained"
            case existingSessions = "existing_sessions"
        }

        package init() {}

        package mutating func add(_ other: Response) {
            self.retained += other.retained
            self.sessions += other.sessions
            self.subscriptions += other.subscriptions
            self.messages += other.messages
            self.existingRetained += other.existingRetained
            self.existingSessions += other.existingSessions
            self.refused += other.refused
            self.reasons = Array((self.reasons + other.reasons).prefix(Self.reasonsMax))
        }

        mutating func count(_ item: RetainedItem, _ outcome: ImportOutcome) {
            switch outcome {
            case .imported, .appended: self.retained += 1
            case .exists: self.existingRetained += 1
            case .refused(let reason): self.refuse("the retained message of \(item.message.topic.logged): \(reason)")
            }
        }

        mutating func count(_ session: ImportedSession, _ outcome: ImportOutcome) {
            switch outcome {
            case .imported:
                self.sessions += 1
                self.subscriptions += session.subscriptions.count
                self.messages += session.deliveries.count
            case .appended(let count): self.messages += count
            case .exists: self.existingSessions += 1
            case .refused(let reason): self.refuse("the session of \(session.clientID.logged): \(reason)")
            }
        }

        private mutating func refuse(_ text: String) {
            self.refused += 1
            if self.reasons.count < Self.reasonsMax { self.reasons.append(text) }
        }
    }

    /// Identifies the batch.
    var batch: UInt64
    var offset: Int
    var base64: String
    var isLast: Bool
    var isDryRun: Bool
    /// Whether the import is authoritative; see `ImportMode`.
    package var isAuthoritative: Bool?

    package init(batch: UInt64, offset: Int, bytes: [UInt8], isLast: Bool, isDryRun: Bool) {
        self.batch = batch
        self.offset = offset
        self.base64 = Base64.encode(bytes)
        self.isLast = isLast
        self.isDryRun = isDryRun
    }
}

/// Asks one node which of the given clients have sessions on it, and for the settings that affect an import.
package struct SessionsRequest: ControlRequest {
    package static let command: String = "sessions"

    package struct Bridge: Codable, Sendable {
        package var name: String
        /// The bridge's client identifier at the remote broker.
        package var clientID: String
        /// The local filters of the bridge's outgoing rules.
        package var filters: [String]

        package init(name: String, clientID: String, filters: [String]) {
            self.name = name
            self.clientID = clientID
            self.filters = filters
        }
    }

    package struct Response: Codable, Sendable {
        /// Indices into the request's clients.
        var found: [Int]
        package var authenticatesClients: Bool
        package var portsWithoutAuthentication: [Int]
        package var bridges: [Bridge]
    }

    var clients: [String]

    package init(clients: [String] = []) {
        self.clients = clients
    }

    package func respond(by broker: Broker, bridges: [Bridge]) -> Response {
        Response(
            found: self.clients.indices.filter { broker.hasSession(of: self.clients[$0]) },
            authenticatesClients: broker.authenticatesClients,
            portsWithoutAuthentication: broker.portsWithoutAuthentication,
            bridges: bridges
        )
    }
}
