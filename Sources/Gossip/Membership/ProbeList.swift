/// The order in which members are probed: round robin over a shuffled list, so that the time between two probes of one
/// member is bounded. A new member is inserted at a random position.
struct ProbeList: Sendable {
    /// The members' names. Their order depends only on the random seed, so simulations replay exactly.
    private(set) var names: [String] = []
    private var position = 0

    mutating func insert(_ name: String, using generator: inout SeededGenerator) {
        let index = Int.random(in: 0...self.names.count, using: &generator)
        self.names.insert(name, at: index)
        if index < self.position { self.position += 1 }
    }

    mutating func remove(_ name: String) {
        guard let index = self.names.firstIndex(of: name) else { return }
        self.names.remove(at: index)
        if index < self.position { self.position -= 1 }
    }

    /// The next names that `isWanted` accepts, each at most once.
    mutating func next(
        _ count: Int,
        using generator: inout SeededGenerator,
        where isWanted: (String) -> Bool
    ) -> [String] {
        var chosen: [String] = []
        for _ in 0..<self.names.count where chosen.count < count {
            if self.position >= self.names.count {
                self.position = 0
                self.names.shuffle(using: &generator)
            }
            let name = self.names[self.position]
            self.position += 1
            // After a shuffle within this call, a name may occur twice.
            if isWanted(name), !chosen.contains(name) { chosen.append(name) }
        }
        return chosen
    }
}
