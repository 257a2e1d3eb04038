package import NIOCore
import Support

/// Decides which packet identifiers a bridge releases at the remote before it publishes at QoS 2.
///
/// During a partition, two copies of the local session take turns on one remote session. If one publishes under an
/// identifier that the other has not released, the remote discards one of the two messages. Releasing an identifier
/// never loses a message, but duplicates it if it is then retransmitted. A copy therefore releases its own identifiers
/// only if another copy may have reused them.
///
/// While another copy may exist, new messages are sent at QoS 1. That also protects the other copy if it is unaware of
/// this node's copy.
package struct SessionRecovery: Sendable {
    /// The local session at the start of a remote connection.
    package struct LocalState: Sendable {
        /// The session has been used with this remote session before.
        package var isPaired: Bool
        /// The identifiers of queued QoS 2 messages that the remote may have, oldest first.
        package var packetIDs: [UInt16]
        /// The queue may have dropped messages that an earlier process sent.
        package var hasDropped: Bool
        /// The stored value of `isContested(peers:lastHeard:)`, possibly from an earlier runner.
        package var isContested: Bool

        package init(isPaired: Bool, packetIDs: [UInt16], hasDropped: Bool, isContested: Bool = false) {
            self.isContested = isContested
            self.isPaired = isPaired
            self.packetIDs = packetIDs
            self.hasDropped = hasDropped
        }
    }

    /// Why QoS 2 messages are sent at QoS 1.
    package enum Doubt: Sendable, CustomStringConvertible {
        case unreachablePeer
        case rival
        case refusedSweep

        package var description: String {
            switch self {
            case .unreachablePeer:
                """
                an unreachable node may also be running the bridge; if it is gone for good, run \
                `\(ProgramName.current) forget`
                """
            case .rival: "another node is also running the bridge"
            case .refusedSweep: "the remote broker does not answer PUBREL for unknown packet identifiers; use qos 1"
            }
        }
    }

    private enum Scope {
        case nothing
        case foreign
        case all
    }

    private static let failedSweepsMax: Int = 3
    /// How long bytes from the remote may have been in transit.
    private static let transitMax: TimeAmount = .seconds(60)

    /// The initial state for the current connection.
    package private(set) var fallback: QoSFallback = QoSFallback()
    private let sendsExactlyOnce: Bool
    private let packetIDMax: UInt16
    /// The last time at which the remote is known to have held only this copy's identifiers.
    private var exclusiveAt: NIODeadline?
    /// When the current connection began; nil between connections, and during a connection that skipped a necessary
    /// sweep.
    private var connectedAt: NIODeadline?
    /// A sweep of all identifiers was necessary and has not finished.
    private var owesFullSweep: Bool = false
    private var failedSweeps: Int = 0
    private var wasTakenOver: Bool = false

    /// - Parameter sendsExactlyOnce: the bridge has an outgoing QoS 2 rule.
    package init(sendsExactlyOnce: Bool, packetIDMax: UInt16 = .max) {
        self.sendsExactlyOnce = sendsExactlyOnce
        self.packetIDMax = packetIDMax
    }

    /// The remote does not respond to PUBREL for unknown identifiers, so the next connection goes without a sweep.
    package var isSweepRefused: Bool { self.failedSweeps >= Self.failedSweepsMax }

    /// Whether to discard the remote session instead of sweeping it. Clean Start is the last resort, because it also
    /// discards the messages that the remote has queued.
    package func needsCleanStart(isPaired: Bool) -> Bool { !isPaired && self.isSweepRefused }

    /// Returns the sweep that must finish before this connection publishes, if any.
    ///
    /// - Parameter peers: must have been determined after the remote's CONNACK.
    package mutating func onConnected(
        isSessionPresent: Bool,
        local: LocalState,
        peers: PeerActivity,
        now: NIODeadline
    ) -> ReleaseSweep? {
        let scope: Scope = self.sendsExactlyOnce && isSessionPresent ? self.scope(local, peers) : .nothing
        let skipsSweep: Bool = scope != .nothing && self.isSweepRefused
        self.owesFullSweep = scope == .all || skipsSweep
        self.wasTakenOver = false
        self.connectedAt = skipsSweep ? nil : now
        let kept: Set<UInt16> = self.owesFullSweep || !isSessionPresent ? [] : Set(local.packetIDs)
        self.fallback = QoSFallback(isWanted: self.doubt(peers: peers) != nil, resumed: kept)
        guard scope != .nothing, !skipsSweep else {
            self.failedSweeps = 0
            return nil
        }
        return ReleaseSweep(
            from: max(1, local.packetIDs.first ?? 1),
            keeping: kept,
            packetIDMax: self.packetIDMax
        )
    }

    /// Why the current connection must not start QoS 2 exchanges; nil if it may.
    ///
    /// The current connection can return to QoS 2 without another sweep, because it would have been displaced if
    /// another copy of the session had connected.
    package func doubt(peers: PeerActivity) -> Doubt? {
        guard self.sendsExactlyOnce else { return nil }
        if self.connectedAt == nil { return .refusedSweep }
        if peers.isPeerUnreachable { return .unreachablePeer }
        return peers.hasRival ? .rival : nil
    }

    /// Whether another copy of the session may use the remote session, so that a new runner would have to release all
    /// identifiers if the current connection ended now.
    package func isContested(peers: PeerActivity, lastHeard: NIODeadline) -> Bool {
        guard self.doubt(peers: peers) == nil else { return true }
        guard let contested = peers.lastContested, let connectedAt = self.connectedAt else { return false }
        return contested > connectedAt && contested + Self.transitMax > lastHeard
    }

    /// - Parameters:
    ///   - sweep: the final state of the sweep that `onConnected` returned.
    ///   - lastHeard: when the remote last sent anything. No other copy of the session can have connected before then,
    ///     because its connection would have displaced this one.
    package mutating func onDisconnected(sweep: ReleaseSweep?, lastHeard: NIODeadline) {
        guard let connectedAt = self.connectedAt.take() else { return }
        if let sweep, !sweep.isFinished {
            self.failedSweeps = sweep.hasResponse ? 0 : self.failedSweeps + 1
            return
        }
        self.failedSweeps = 0
        self.owesFullSweep = false
        self.exclusiveAt = lastHeard > connectedAt + Self.transitMax ? lastHeard - Self.transitMax : connectedAt
    }

    /// Records that the remote broker has reported a second connection. That connection may come from a dead member
    /// that has restarted behind a partition.
    package mutating func onTakenOver() {
        self.wasTakenOver = true
    }

    private func scope(_ local: LocalState, _ peers: PeerActivity) -> Scope {
        guard local.isPaired, !self.owesFullSweep else { return .all }
        if self.wasTakenOver, peers.hasPeers { return .all }
        if let exclusiveAt = self.exclusiveAt {
            let wasContested: Bool = peers.lastContested.map { $0 > exclusiveAt } ?? false
            return peers.isPeerUnreachable || wasContested ? .all : .nothing
        }
        if local.isContested { return .all }
        // If this node took the bridge over from another, both copies of the session have the oldest messages under the
        // same identifiers. After a restart, the identifiers may differ.
        if peers.isPeerUnreachable, !peers.isTakeover { return .all }
        return peers.hasPeers || local.hasDropped ? .foreign : .nothing
    }
}
