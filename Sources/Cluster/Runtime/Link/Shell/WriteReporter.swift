import DunlinClusterCore
import NIOCore

/// Tells a peer that its retained messages are in this node's storage when their acknowledgement is late.
///
/// An acknowledgement also waits for this node's replica, whose node may be frozen. Replicas do not contain retained
/// messages, so their publisher need not wait for the replica. Owned by the link loop.
final class WriteReporter {
    private static let delay: TimeAmount = .milliseconds(20)

    private unowned let link: IncomingLink
    private let peer: LinkPeer
    /// The last sequence number of the latest batch that has a retained message.
    private var lastRetained: UInt64 = 0
    private var isTimerArmed: Bool = false

    init(link: IncomingLink, peer: LinkPeer) {
        self.link = link
        self.peer = peer
    }

    /// The latest batch must be stored before it is acknowledged.
    func onStoring(_ batch: RecordBatch) {
        guard batch.hasRetained else { return }
        self.lastRetained = self.peer.receiver.held
        if !self.isTimerArmed { self.armTimer() }
    }

    private func armTimer() {
        self.isTimerArmed = true
        let sequence: UInt64 = self.lastRetained
        self.link.hub.loop.assumeIsolated().scheduleTask(in: Self.delay) { [weak self] in self?.check(sequence) }
    }

    private func check(_ sequence: UInt64) {
        self.isTimerArmed = false
        let acknowledgeable: UInt64 = self.peer.receiver.acknowledgeable
        guard acknowledgeable < self.lastRetained else { return }
        guard acknowledgeable < sequence else { return self.armTimer() }
        let received: UInt64 = self.peer.receiver.held
        self.link.hub.host.whenWrittenLocally { [weak self] in self?.link.send(.written(sequence: received)) }
    }
}

@available(*, unavailable)
extension WriteReporter: Sendable {}
