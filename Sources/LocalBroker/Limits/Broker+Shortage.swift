package import NIOCore
import Synchronization

/// What a client that connects now would be refused for.
package enum Shortage: String, Sendable {
    case memory, connections
}

extension Broker {
    /// Nil if a client would be let in. Safe on any thread.
    package var shortage: Shortage? {
        if self.shared.refusesForMemory.load(ordering: .relaxed) { return .memory }
        let admission = self.shared.admission
        return admission.count >= admission.connectionsMax ? .connections : nil
    }

    /// The free space of the data volume; nil unless it is running low.
    package var lowDiskBytes: Int? {
        self.shared.volume.flatMap { $0.isLow ? $0.free : nil }
    }

    /// The folders with data that was set aside, as of the start.
    package var retiredFolders: [String] { self.storage?.host.retiredFolders ?? [] }

    /// Those that serve clients.
    package var eventLoops: [any EventLoop] { self.shards.map(\.eventLoop) }
}
