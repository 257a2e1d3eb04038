import Cluster
import Gossip

/// An error that prevents a node from starting or forces it to stop. Its broker throws `BrokerError` instead.
public struct ClusterNodeError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The kind of error. Later releases may add codes.
    public struct Code: Hashable, Sendable {
        private let name: String

        private init(_ name: String) {
            self.name = name
        }

        /// A setting is invalid or conflicts with another one.
        public static let invalidConfiguration = Code("invalidConfiguration")
        /// The node cannot bind its gossip or link address.
        public static let cannotListen = Code("cannotListen")
        /// A file with keys or certificates cannot be used.
        public static let cannotSecure = Code("cannotSecure")
        /// The stored sessions cannot be loaded.
        public static let cannotLoadSessions = Code("cannotLoadSessions")
        /// Another live node has the same name. This error can also stop a running node.
        public static let nameTaken = Code("nameTaken")
        /// The disk of the data directory is failing, and the node has stopped so that its replica takes over.
        public static let storageFailing = Code("storageFailing")
        /// The database in the data directory is corrupt. Starting the node again repairs it.
        public static let storageCorrupt = Code("storageCorrupt")
        /// The cluster has replaced or forgotten this node. Starting it again sets its old data aside.
        public static let dataRetired = Code("dataRetired")
    }

    public let code: Code
    /// A description of the problem and its remedy.
    public let description: String

    init(_ code: Code, _ description: String) {
        self.code = code
        self.description = description
    }
}

extension ClusterNodeError {
    static func nameTaken(_ name: String, holder: String) -> ClusterNodeError {
        ClusterNodeError(
            .nameTaken,
            "the cluster already has a live node named \(name) at \(holder); start this node with a different name"
        )
    }

    static func storageFailing(_ reason: String) -> ClusterNodeError {
        ClusterNodeError(
            .storageFailing,
            "storage is failing: \(reason); another node takes over the sessions; replace the disk or memory card"
        )
    }

    static func storageCorrupt(_ reason: String) -> ClusterNodeError {
        ClusterNodeError(.storageCorrupt, "the database is corrupt: \(reason); a restart repairs it")
    }

    /// Converts an error from cluster links or gossip. Returns nil for any other error.
    init?(_ error: any Error) {
        switch error {
        case let error as ClusterError: self.init(.cannotListen, error.description)
        case let error as GossipError: self.init(.cannotListen, error.description)
        default: return nil
        }
    }
}
