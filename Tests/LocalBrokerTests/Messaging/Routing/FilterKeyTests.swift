import Testing

@testable import LocalBroker

@Suite("Filter keys")
struct FilterKeyTests {
    @Test("filters are ordered by their bytes, and a prefix precedes the longer filter")
    func order() {
        let filters: [[UInt8]] = [[], [0], [0, 0], [0, 255], [1], [127, 1], [128], [255]]
        for left in filters {
            for right in filters {
                #expect((FilterKey(left) < FilterKey(right)) == left.lexicographicallyPrecedes(right))
            }
        }
    }
}
