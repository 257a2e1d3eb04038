import TestSupport
import Testing

@testable import LocalBroker

@Suite("Sorted lists")
struct SortedListTests {
    private func elements(_ list: SortedList<Int>) -> [Int] {
        var elements: [Int] = []
        var position = list.lowerBound { _ in false }
        while let element = list[position] {
            elements.append(element)
            position = list.position(after: position)
        }
        return elements
    }

    @Test("a sorted list stays sorted under random insertions and removals", arguments: 1...3)
    func order(seed: UInt64) {
        var random = SplitMix64(seed: seed)
        var list = SortedList<Int>()
        var plain: [Int] = []
        // The list grows in the first half of the rounds and shrinks to nothing in the second.
        for round in 0..<4_000 {
            let number = Int.random(in: 0..<2_000, using: &random)
            let position = list.lowerBound { $0 < number }
            let index = plain.firstIndex { $0 >= number } ?? plain.count
            #expect(list[position] == (index < plain.count ? plain[index] : nil))
            if round < 2_000 {
                list.insert(number, at: position)
                plain.insert(number, at: index)
            } else if index < plain.count {
                list.remove(at: position)
                plain.remove(at: index)
            }
            if round % 100 == 0 { #expect(self.elements(list) == plain) }
        }
        while !plain.isEmpty {
            list.remove(at: list.lowerBound { _ in false })
            plain.removeFirst()
        }
        #expect(self.elements(list) == plain)
    }

    @Test("a sorted list merges its leaves when most elements are removed")
    func room() {
        var list = SortedList<Int>()
        for number in 0..<12_800 { list.insert(number, at: list.lowerBound { $0 < number }) }
        #expect(list.leaves.count == 100)
        for number in 0..<12_800 where number % 128 != 5 { list.remove(at: list.lowerBound { $0 < number }) }
        #expect(self.elements(list) == (0..<100).map { $0 * 128 + 5 })
        #expect(list.leaves.count < 10)
    }
}
