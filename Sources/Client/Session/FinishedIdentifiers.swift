/// The packet identifiers of QoS 2 messages that readers have finished and the server has not released yet.
struct FinishedIdentifiers {
    enum Change: Hashable {
        case finished(UInt16)
        case forgotten(UInt16)
        case allForgotten
    }

    private var identifiers: Set<UInt16>
    /// The changes since the last `takeChanges`; nil if they are not recorded.
    private var changes: [Change]?

    /// - Parameter recordsChanges: whether to record changes, for a queue on disk.
    init(_ identifiers: Set<UInt16> = [], recordsChanges: Bool = false) {
        self.identifiers = identifiers
        self.changes = recordsChanges ? [] : nil
    }

    func contains(_ packetID: UInt16) -> Bool { self.identifiers.contains(packetID) }

    mutating func insert(_ packetID: UInt16) {
        if self.identifiers.insert(packetID).inserted { self.changes?.append(.finished(packetID)) }
    }

    /// - Returns: whether the set contained the identifier.
    mutating func remove(_ packetID: UInt16) -> Bool {
        guard self.identifiers.remove(packetID) != nil else { return false }
        self.changes?.append(.forgotten(packetID))
        return true
    }

    mutating func removeAll() {
        guard !self.identifiers.isEmpty else { return }
        self.identifiers = []
        self.changes?.append(.allForgotten)
    }

    mutating func takeChanges() -> [Change] {
        guard let changes, !changes.isEmpty else { return [] }
        self.changes = []
        return changes
    }
}
