import Support
import Testing

@Suite("Shrinking dictionaries")
struct DictionaryShrinkingTests {
    @Test("a dictionary that is emptied gradually frees its capacity in a few steps, and keeps its remaining entries")
    func emptied() {
        var values = Dictionary(uniqueKeysWithValues: (0..<20_000).map { ($0, -$0) })
        var capacities: Set<Int> = []
        for key in 100..<20_000 {
            values[key] = nil
            values.shrinkIfSparse()
            capacities.insert(values.capacity)
        }
        #expect(values == Dictionary(uniqueKeysWithValues: (0..<100).map { ($0, -$0) }))
        #expect(values.capacity <= 4_096)
        #expect(capacities.count <= 5)
    }
}
