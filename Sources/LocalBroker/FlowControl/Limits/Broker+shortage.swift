package import NIOCore
import Synchronization

/// The reason that a client connecting now would be refused.
package enum Shortage: String, Sendable {
    case memory, connections
}

extension Broker {
    /// Nil if a client would be accepted. Safe on any thread.
    package var shortage: Shortage? {
        if self.shared.refusesForMemory.load(ordering: .relaxed) { return .memory }
        let admission = self.shared.admission
        return admission.count >= admission.connectionsMax ? .connections : nil
    }

    /// The free space of the data volume; nil unless it is running low.
    package var lowDiskBytes: Int? {
        self.shared.volume.flatMap { $0.isLow ? $0.free : nil }
    }

    /// The folders with data that was set aside, as found at startup.
    package var retiredFolders: [String] { self.storage?.host.retiredFolders ?? [] }

    /// The event loops that serve clients.
    package var eventLoops: [any EventLoop] { self.shards.map(\.eventLoop) }
}
