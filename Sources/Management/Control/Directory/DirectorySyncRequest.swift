package import LocalBroker

/// A replication request. Responses contain password hashes, so only authenticated peers may ask.
package enum DirectorySyncRequest: ControlRequest {
    /// Asks for the records that changed after a position. If the peer cannot list them, it responds with its bucket
    /// digests.
    case changes(after: Position?, digest: UInt64)
    case page(buckets: [UInt8], after: String?)
    /// Tells the peer to pull from `node` up to a position, and asks whether it has stored and applied the result.
    case confirm(node: String, position: Position)
    case summary

    package static let command: String = "directory"

    /// A point in one process's sequence of changes. It is never stored, so a restored backup cannot repeat it.
    package struct Position: Codable, Equatable, Sendable {
        /// A random number that identifies the process.
        var process: UInt64
        var sequence: UInt64

        func includes(_ other: Position) -> Bool { self.process == other.process && self.sequence >= other.sequence }
    }

    package enum Response: Codable, Sendable {
        /// The records are `DirectoryRecord.settingValue`s.
        case changes(records: [String], position: Position, hasMore: Bool)
        case digests(digests: [UInt64], position: Position)
        case page(page: DirectoryPage)
        case receipt(receipt: Receipt)
        case summary(summary: Summary)
    }

    package struct Receipt: Codable, Equatable, Sendable {
        enum State: String, Codable, Sendable {
            case inProgress
            case stored
            /// Enforced from memory, because there is no storage or the write failed.
            case memoryOnly
        }

        var state: State
        var enforcesUsers: Bool
        /// The responder's view of the members, which may include some that died before the requesting node started.
        var members: DirectoryMembers
    }

    package struct Summary: Codable, Equatable, Sendable {
        var digest: UInt64
        var isEmpty: Bool
        var isStorageFailing: Bool
        var support: DirectorySupport
    }
}
