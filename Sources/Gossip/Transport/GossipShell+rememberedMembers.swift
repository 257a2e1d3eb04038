internal import NIOCore
internal import Support

/// What was last passed to `GossipConfiguration.storeRememberedMembers`, so that the callback runs only for changes.
struct RememberedMemberState {
    /// The value of `GossipCore.rememberedMemberChanges` when the members were last stored or found unchanged.
    var changes = 0
    var isScheduled = false
    var stored: [RememberedMember]?
}

extension GossipShell {
    /// Coalesces the many changes that occur when a node joins or the network is partitioned.
    private static let storeDelay = TimeAmount.milliseconds(100)

    /// Schedules storing the remembered members, if they may have changed.
    func storeRememberedMembers() {
        guard self.configuration.storeRememberedMembers != nil, let changes = self.core?.rememberedMemberChanges,
            changes != self.rememberedState.changes, !self.rememberedState.isScheduled
        else { return }
        self.rememberedState.isScheduled = true
        self.loop.assumeIsolated().scheduleTask(in: Self.storeDelay) {
            self.rememberedState.isScheduled = false
            guard !self.isClosed else { return }
            self.storeRememberedMembersNow()
        }
    }

    /// Stores the remembered members immediately, if they have changed.
    func storeRememberedMembersNow() {
        guard let store = self.configuration.storeRememberedMembers, let core = self.core else { return }
        self.rememberedState.changes = core.rememberedMemberChanges
        let rememberedMembers = core.rememberedMembers
        guard rememberedMembers != self.rememberedState.stored else { return }
        self.rememberedState.stored = rememberedMembers
        store(
            rememberedMembers.map {
                .init(name: $0.name, host: $0.address.host, port: Int($0.address.port), hasLeft: $0.hasLeft)
            }
        )
    }
}

extension RememberedMember {
    /// - Returns: nil if the host is not an IP address or the port is invalid.
    init?(_ remembered: KnownMember) {
        guard let port = UInt16(exactly: remembered.port), port > 0,
            let address = NodeAddress(literal: remembered.host, port: port)
        else { return nil }
        self.init(name: remembered.name, address: address, hasLeft: remembered.hasLeft)
    }
}
