internal import NIOCore

/// What was last handed to `GossipConfiguration.keepAcquaintances`, so that it is called for changes only.
struct AcquaintanceKeeping {
    /// `Instance.acquaintancesChanges` as it was then.
    var changes = 0
    var isScheduled = false
    var kept: [Acquaintance]?
}

extension GossipShell {
    /// Coalesces the many changes that occur when a node joins or the network is partitioned.
    private static let keepingDelay = TimeAmount.milliseconds(100)

    /// Schedules storing the remembered members, if they may have changed.
    func keepAcquaintances() {
        guard self.configuration.keepAcquaintances != nil, let changes = self.instance?.acquaintancesChanges,
            changes != self.keeping.changes, !self.keeping.isScheduled
        else { return }
        self.keeping.isScheduled = true
        self.loop.assumeIsolated().scheduleTask(in: Self.keepingDelay) {
            self.keeping.isScheduled = false
            guard !self.isClosed else { return }
            self.keepAcquaintancesNow()
        }
    }

    /// Stores the remembered members immediately, if they have changed.
    func keepAcquaintancesNow() {
        guard let keep = self.configuration.keepAcquaintances, let instance = self.instance else { return }
        self.keeping.changes = instance.acquaintancesChanges
        let acquaintances = instance.acquaintances
        guard acquaintances != self.keeping.kept else { return }
        self.keeping.kept = acquaintances
        keep(
            acquaintances.map {
                .init(name: $0.name, host: $0.address.host, port: Int($0.address.port), hasLeft: $0.hasLeft)
            }
        )
    }
}

extension Acquaintance {
    /// - Returns: nil where the host is no address literal.
    init?(_ acquaintance: GossipConfiguration.Acquaintance) {
        guard let port = UInt16(exactly: acquaintance.port), port > 0,
            let address = NodeAddress(literal: acquaintance.host, port: port)
        else { return nil }
        self.init(name: acquaintance.name, address: address, hasLeft: acquaintance.hasLeft)
    }
}
