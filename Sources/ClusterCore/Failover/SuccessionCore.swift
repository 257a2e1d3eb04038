package import NIOCore

/// Decides when this node opens a copy that it has of another one, the copy's owner.
///
/// A primary that is proven dead is succeeded at once, unless another node may have a newer replica. One that is only
/// unreachable may still serve its clients behind a network partition, so its sessions are adopted provisionally.
///
/// A value without IO or clock.
package struct SuccessionCore: Sendable {
    package struct Settings: Hashable, Sendable {
        /// How long a replica found at startup waits for its primary, unless one of its clients connects.
        package var silenceMax = TimeAmount.minutes(5)
        /// After so long a silence it counts as dead: other nodes keep nothing for it any longer.
        package var goneMax = TimeAmount.minutes(30)

        /// How long session expiry is postponed after early adoption, and wills at most, unless their delay is set.
        package var willPostponement: TimeAmount = .minutes(10)
        /// How long early adoption waits for proof of death, which spares wills their postponement.
        package var proofTime: TimeAmount = .milliseconds(250)
        /// How long it waits for news of a newer replica.
        package var doubtTime: TimeAmount = .seconds(2)

        package init() {}
    }

    package enum Instruction: Hashable, Sendable {
        /// - Parameter isOwnerDead: that is certain, and not only likely.
        case open(NodeID, isOwnerDead: Bool)
        /// The owner is dead for certain: take its sessions over for good.
        case settle(NodeID)
        /// The owner may be alive: take its sessions over provisionally.
        case adopt(NodeID)
        /// The owner lives and has its sessions.
        case close(NodeID)
    }

    /// An owner that is gone.
    private struct Absence: Sendable {
        var since: NIODeadline
        var isDead: Bool
        /// A client of it has come to this side of the network.
        var isWanted = false
        /// This node has just started, and gossip may not have found the owner yet.
        var isPresumed: Bool = false
    }

    /// What becomes of a copy that was opened.
    private enum Use: Sendable {
        case open
        case adopting
        /// The sessions are being taken over for good.
        case settling
        case closing
    }

    /// How long a client that has come counts though its node is not taken for gone yet.
    private static let clientTime = TimeAmount.seconds(30)

    private let settings: Settings
    /// The members that are alive, with their boot epochs.
    private var members: [String: UInt64] = [:]
    private var absences: [NodeID: Absence] = [:]
    private var opened: [NodeID: Use] = [:]
    /// When clients of owners have come here last.
    private var clients: [NodeID: NIODeadline] = [:]

    package init(settings: Settings = Settings()) {
        self.settings = settings
    }

    /// Nodes that are proven dead.
    package var dead: Set<NodeID> { Set(self.absences.lazy.filter(\.value.isDead).map(\.key)) }

    package func isAbsent(_ node: NodeID) -> Bool { self.absences[node] != nil }

    // MARK: Events

    /// A node is a member, for the first time or again.
    ///
    /// - Parameter goesOn: it has the sessions of its last boot epoch.
    package mutating func onAlive(_ node: NodeID, goesOn: Bool) {
        self.members[node.name] = node.epoch
        self.absences[node] = nil
        // Earlier processes of it are dead. What they had stored it has itself, unless that is open already.
        for owner in self.absences.keys where owner.name == node.name {
            if goesOn, self.opened[owner] == nil {
                self.absences[owner] = nil
            } else {
                self.absences[owner]?.isDead = true
            }
        }
    }

    /// A node is gone, or a gone one is proven dead.
    package mutating func onGone(_ node: NodeID, isDead: Bool, now: NIODeadline) {
        if self.members[node.name] == node.epoch { self.members[node.name] = nil }
        let before = self.absences[node]
        self.absences[node] = Absence(
            since: before?.since ?? now,
            isDead: isDead || before?.isDead == true,
            isWanted: before?.isWanted == true || self.clients[node].map { now - $0 < Self.clientTime } == true
        )
    }

    /// A client has connected whose session is in a copy. The owner may not be taken for gone yet.
    package mutating func onClient(of owner: NodeID, now: NIODeadline) {
        self.clients[owner] = now
        self.absences[owner]?.isWanted = true
    }

    /// A copy that was open is open no more.
    package mutating func onClosed(_ owner: NodeID) {
        self.opened[owner] = nil
    }

    /// Call it after each event, and now and then.
    ///
    /// - Parameters:
    ///   - copies: the owners of which this node has whole copies that are not open.
    ///   - doubtful: owners of which other nodes may have newer copies. Their death alone is no reason to use the ones here.
    package mutating func decide(copies: [NodeID], doubtful: Set<NodeID> = [], now: NIODeadline) -> [Instruction] {
        self.clients = self.clients.filter { now - $0.value < Self.clientTime }
        for (owner, absence) in self.absences where now - absence.since > self.settings.goneMax * 2 {
            if self.opened[owner] == nil, !copies.contains(owner) { self.absences[owner] = nil }
        }
        var instructions: [Instruction] = []
        for owner in self.opened.keys.sorted() where self.opened[owner] != .closing {
            guard let absence = self.absences[owner] else {
                self.opened[owner] = .closing
                instructions.append(.close(owner))
                continue
            }
            if self.opened[owner] != .settling, self.isDead(absence, now, isDoubtful: doubtful.contains(owner)) {
                self.opened[owner] = .settling
                instructions.append(.settle(owner))
            } else if self.opened[owner] == .open {
                self.opened[owner] = .adopting
                instructions.append(.adopt(owner))
            }
        }
        for owner in copies.sorted() where self.opened[owner] == nil {
            // A copy from before this node's start: its owner is not there, and may come yet.
            if self.absences[owner] == nil, self.members[owner.name] == nil {
                self.onGone(owner, isDead: false, now: now)
                self.absences[owner]?.isPresumed = true
            }
            guard let absence = self.absences[owner] else { continue }
            let isDead = self.isDead(absence, now, isDoubtful: doubtful.contains(owner))
            let early: TimeAmount = doubtful.contains(owner) ? self.settings.doubtTime : self.settings.proofTime
            let patience: TimeAmount = absence.isPresumed ? self.settings.silenceMax : early
            guard isDead || absence.isWanted || now - absence.since >= patience else { continue }
            self.opened[owner] = isDead ? .settling : .open
            instructions.append(.open(owner, isOwnerDead: isDead))
        }
        return instructions
    }

    private func isDead(_ absence: Absence, _ now: NIODeadline, isDoubtful: Bool) -> Bool {
        absence.isDead && !isDoubtful || now - absence.since >= self.settings.goneMax
    }

    /// Holds after `decide`.
    package var violatedInvariant: String? {
        for (owner, use) in self.opened where use != .closing && self.absences[owner] == nil {
            return "the replica of \(owner.name) is promoted although its primary is present"
        }
        for owner in self.absences.keys where self.members[owner.name] == owner.epoch {
            return "\(owner.name) is both a member and absent"
        }
        return nil
    }
}
