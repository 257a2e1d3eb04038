import Synchronization

/// The `Restrictions` of a node's settings, data and cluster. Safe on any thread.
final class KnownRestrictions: Sendable {
    private let own: Restrictions
    private let isOpenOnPurpose: Bool
    /// Whether roles or credentials can restrict topics in place of an ACL.
    private let hasOtherPermissions: Bool
    private let known: Atomic<UInt8>

    init(_ configuration: BrokerConfiguration) {
        self.own = Restrictions(configuration)
        self.isOpenOnPurpose =
            !configuration.listeners.isEmpty && configuration.listeners.allSatisfy { $0.anonymous != nil }
        self.hasOtherPermissions = configuration.access.usesDirectory || configuration.access.mayGrant
        self.known = Atomic(self.own.rawValue)
    }

    var all: Restrictions { Restrictions(rawValue: self.known.load(ordering: .acquiring)) }

    /// Whether the node must refuse the clients that it would admit by default, or all clients.
    var areMissing: Bool { self.own.contains(.logins) ? self.lackACL : self.all != self.own }

    /// Whether the node has logins, but must refuse all clients, because it would give them all topics.
    var lackACL: Bool { self.own == .logins && !self.hasOtherPermissions && self.all.contains(.acl) }

    /// Returns whether any of the restrictions is new.
    @discardableResult
    func add(_ restrictions: Restrictions) -> Bool {
        guard !self.isOpenOnPurpose else { return false }
        let (old, new): (UInt8, UInt8) = self.known.bitwiseOr(restrictions.rawValue, ordering: .acquiringAndReleasing)
        return old != new
    }
}
