package import DunlinClient
package import Protocol

/// What a `BridgeRunner` knows about the remote session across connections, and what the runner must still send to the
/// remote broker.
package struct RemoteSession: Sendable {
    package enum Action: Equatable, Sendable {
        /// The remote has kept the session, or its protocol version does not report that.
        case resume
        /// The remote will reuse QoS 2 identifiers, so the local receipts must be cleared before subscribing.
        case clearReceipts
        /// MQTT 3 can discard a session only by starting one that is not persistent, so a second connection follows.
        case reconnect
    }

    /// Why the remote broker may lack retained messages that are not in the bridge's queue.
    package enum Doubt: Sendable {
        case none
        case newRunner
        case lostSession
    }

    package private(set) var needsSubscriptions: Bool = true
    /// The old session was discarded, and the next connection must not discard the new one.
    package private(set) var isDiscarded: Bool = false
    private let isPersistent: Bool
    private var doubt: Doubt = .newRunner
    private var server: ServerAddress?

    package init(_ configuration: BridgeConfiguration) {
        self.isPersistent = configuration.sessionExpiry > .zero
    }

    /// Makes the next connection subscribe again. The attempt whose CONNACK was lost may have created a new session.
    /// The next CONNACK would then report Session Present, although that session has no subscriptions.
    package mutating func onConnAckMissing() {
        self.needsSubscriptions = true
    }

    package mutating func onAccepted(_ connect: Connect, _ connAck: ConnAck, by server: ServerAddress) -> Action {
        if !connAck.sessionPresent { self.doubt = .lostSession }
        if !connAck.sessionPresent || server != self.server { self.needsSubscriptions = true }
        self.server = server
        if connect.cleanStart, self.isPersistent, connect.version != .v5 {
            self.isDiscarded = true
            return .reconnect
        }
        if exchange(&self.isDiscarded, with: false) || connect.cleanStart { return .clearReceipts }
        // MQTT 3.1 has no Session Present flag, and clearing receipts needlessly would duplicate messages.
        return connAck.sessionPresent || connect.version == .v31 ? .resume : .clearReceipts
    }

    package mutating func onSubscribed() {
        self.needsSubscriptions = false
    }

    package mutating func takeDoubt() -> Doubt { exchange(&self.doubt, with: .none) }
}
