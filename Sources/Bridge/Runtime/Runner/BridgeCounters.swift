import DunlinBridgeCore
import NIOCore
import Synchronization

/// The counters of one bridge on this node. They outlive its runners, so a reload does not reset them.
package final class BridgeCounters: Sendable {
    private let sentCount: Atomic<Int> = Atomic(0)
    private let receivedCount: Atomic<Int> = Atomic(0)
    private let rejectedCount: Atomic<Int> = Atomic(0)
    private let wire: Mutex<WireUsage> = Mutex(WireUsage())

    package init() {}

    package var sent: Int { self.sentCount.load(ordering: .relaxed) }
    package var received: Int { self.receivedCount.load(ordering: .relaxed) }
    package var rejected: Int { self.rejectedCount.load(ordering: .relaxed) }
    package var wireBytes: Int { self.wire.withLock { $0.bytes } }
    /// Meaningful only while this node runs the bridge.
    package var bytesPerMonth: Int? { self.wire.withLock { $0.bytesPerMonth(now: .now()) } }

    func restartEstimate() { self.wire.withLock { $0.restart(now: .now()) } }
    func addWireBytes(_ count: Int) { self.wire.withLock { $0.add(count, now: .now()) } }

    func add(sent: Int, received: Int, rejected: Int) {
        if sent != 0 { self.sentCount.wrappingAdd(sent, ordering: .relaxed) }
        if received != 0 { self.receivedCount.wrappingAdd(received, ordering: .relaxed) }
        if rejected != 0 { self.rejectedCount.wrappingAdd(rejected, ordering: .relaxed) }
    }
}
