import NIOCore
import Protocol

/// Responds to PUBREC packets that belong to no message of this connection.
///
/// A broker that resumes a session may repeat a PUBREC before the message has been resent. An immediate PUBREL would
/// make that broker accept the resent message as a new one, so the PUBREL waits until the local broker has resent its
/// messages.
struct StrayReceipts {
    private let mayPrecedeMessage: Bool
    private var packetIDs: Set<UInt16> = []
    private(set) var deadline: NIODeadline = .distantFuture

    init(plan: BridgePlan, setup: SpliceSetup) {
        // MQTT 3.1 does not report whether the session is present.
        let isResumed: Bool = setup.remote.sessionPresent || setup.version == .v31
        self.mayPrecedeMessage = isResumed && plan.rules.outgoing.filters.contains { $0.qos == .exactlyOnce }
    }

    mutating func onReceipt(_ packetID: UInt16, _ effects: inout SpliceEffects) {
        guard self.mayPrecedeMessage else { return effects.sendRemote(.pubRel, packetID) }
        self.packetIDs.insert(packetID)
        self.deadline = effects.now + .seconds(1)
    }

    /// Cancels the delayed PUBREL for an identifier that the ordinary QoS 2 exchange now handles.
    mutating func forget(_ packetID: UInt16) {
        if !self.packetIDs.isEmpty { self.packetIDs.remove(packetID) }
    }

    mutating func onDeadline(isSending: Bool, _ effects: inout SpliceEffects) {
        guard effects.now >= self.deadline else { return }
        if isSending && !self.packetIDs.isEmpty {
            self.deadline = effects.now + .seconds(1)
            return
        }
        for packetID in self.packetIDs.sorted() { effects.sendRemote(.pubRel, packetID) }
        self.packetIDs = []
        self.deadline = .distantFuture
    }
}
