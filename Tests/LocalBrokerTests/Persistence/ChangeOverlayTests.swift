import Testing

@testable import DunlinStorage

@Suite("Unapplied changes")
struct ChangeOverlayTests {
    private func check(_ overlay: ChangeOverlay, over base: PlainStorage, is expected: PlainStorage, _ key: StorageKey)
    {
        let table = key.table
        for (start, limit) in [(nil, .max), (nil, 1), (key, 3)] as [(StorageKey?, Int)] {
            let page = overlay.read(table, after: start, limit: limit) { base.read(table, after: $0, limit: $1) }
            #expect(page == expected.read(table, after: start, limit: limit))
        }
    }

    @Test(
        "changes buffered in an overlay yield the same rows as direct writes, before and after the overlay is applied",
        arguments: UInt64(1)...4
    )
    func model(seed: UInt64) {
        var random = RandomChanges(seed: seed)
        var base = PlainStorage()
        for _ in 0..<3 { for change in random.next() { base.apply(change) } }
        var expected = base
        var overlay = ChangeOverlay()
        for changes in [random.next(), [.deleteSession(2)], random.next(), random.next()] {
            overlay.add(changes)
            for change in changes { expected.apply(change) }
        }
        var applied = base
        for change in overlay.batches.joined() { applied.apply(change) }
        for table in StorageTable.allCases {
            let key = random.key(of: table)
            self.check(overlay, over: base, is: expected, key)
            self.check(ChangeOverlay(), over: applied, is: expected, key)
            self.check(overlay, over: applied, is: expected, key)
        }
    }

    @Test("any three timestamped changes to a retained topic give the same result with or without a change overlay")
    func stamps() {
        let key = StorageKey.retained(topic: [116])
        for sequence in 0..<(7 * 7 * 7) {
            var base = PlainStorage()
            base.apply(.put(.retained("t", "base", stamp: 1)))
            var expected = base
            var overlay = ChangeOverlay()
            for divisor in [1, 7, 49] {
                let kind = UInt64(sequence / divisor % 7)
                let change: StorageChange =
                    switch kind {
                    case 0..<3: .put(.retained("t", "\(divisor)", stamp: kind))
                    case 3..<6: .deleteRetained(topic: [116], stamp: kind - 3)
                    default: .delete(key)
                    }
                overlay.add([change])
                expected.apply(change)
            }
            self.check(overlay, over: base, is: expected, key)
            for change in overlay.batches.joined() { base.apply(change) }
            self.check(ChangeOverlay(), over: base, is: expected, key)
        }
    }

    @Test("in a change overlay, a write and its deletion cancel out only if the key cannot be in the database yet")
    func cancelling() {
        var overlay = ChangeOverlay()
        overlay.bounds = ChangeOverlay.Bounds(messages: 5, deliveries: 5)
        for number in UInt64(5)...6 {
            overlay.add([.put(.message(.init(number: number, record: []))), .put(.delivery(.test(message: number)))])
            overlay.add([.delete(.message(number)), .delete(.delivery(session: 1, message: number))])
        }
        let expected: [StorageChange] = [.delete(.message(5)), .delete(.delivery(session: 1, message: 5))]
        #expect(overlay.batches == [expected])
    }
}
