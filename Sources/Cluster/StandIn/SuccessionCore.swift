package import NIOCore

/// Decides when this node opens a copy that it has of another one, the copy's owner.
///
/// An owner that is proven dead is succeeded at once, unless another node may have a newer copy. One that is only silent may
/// be well behind a broken network, with its clients: its copy is opened when one of them comes here, else after some minutes.
/// If the owner is heard again, it was not dead, and what was opened is closed again.
///
/// A value without IO or clock.
package struct SuccessionCore: Sendable {
    package struct Settings: Hashable, Sendable {
        /// How long an owner must be silent until its copy is opened though none of its clients has come.
        package var silenceMax = TimeAmount.minutes(5)
        /// After so long a silence it counts as dead: other nodes keep nothing for it any longer.
        package var goneMax = TimeAmount.minutes(30)

        package init() {}
    }

    package enum Instruction: Hashable, Sendable {
        /// - Parameter isOwnerDead: that is certain, and not only likely.
        case open(NodeID, isOwnerDead: Bool)
        /// The owner is dead for certain: take its sessions over for good.
        case settle(NodeID)
        /// The owner lives and has its sessions.
        case close(NodeID)
    }

    /// An owner that is gone.
    private struct Absence: Sendable {
        var since: NIODeadline
        var isDead: Bool
        /// A client of it has come to this side of the network.
        var isWanted = false
    }

    /// What becomes of a copy that was opened.
    private enum Use: Sendable {
        case open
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
    package mutating func decide(
        copies: [NodeID],
        doubtful: Set<NodeID> = [],
        now: NIODeadline
    ) -> [Instruction] {
        self.clients = self.clients.filter { now - $0.value < Self.clientTime }
        var instructions: [Instruction] = []
        for owner in self.opened.keys.sorted() where self.opened[owner] != .closing {
            guard let absence = self.absences[owner] else {
                self.opened[owner] = .closing
                instructions.append(.close(owner))
                continue
            }
            guard self.opened[owner] == .open, self.isDead(absence, now, isDoubtful: doubtful.contains(owner)) else {
                continue
            }
            self.opened[owner] = .settling
            instructions.append(.settle(owner))
        }
        for owner in copies.sorted() where self.opened[owner] == nil {
            // A copy from before this node's start: its owner is not there, and may come yet.
            if self.absences[owner] == nil, self.members[owner.name] == nil {
                self.onGone(owner, isDead: false, now: now)
            }
            guard let absence = self.absences[owner] else { continue }
            let isDead = self.isDead(absence, now, isDoubtful: doubtful.contains(owner))
            guard isDead || absence.isWanted || now - absence.since >= self.settings.silenceMax else { continue }
            self.opened[owner] = isDead ? .settling : .open
            instructions.append(.open(owner, isOwnerDead: isDead))
        }
        return instructions
    }

    private func isDead(_ absence: Absence, _ now: NIODeadline, isDoubtful: Bool) -> Bool {
        absence.isDead && !isDoubtful || now - absence.since >= self.settings.goneMax
    }
}
