import DunlinControl
import Testing

@Suite("The latest entries")
struct RecentEntriesTests {
    @Test("a full buffer of recent entries drops the oldest entries, and a read continues from the given cursor")
    func reading() {
        let entries = RecentEntries<Int>(countMax: 10, bytesMax: 1000)
        for number in 1...25 { entries.add(number, bytes: 10) }
        let latest = entries.read(after: nil, limit: 3)
        #expect(latest.entries.map(\.entry) == [23, 24, 25] && latest.next == 25)
        #expect(entries.read(after: 1, limit: 100).entries.map(\.entry) == Array(16...25))
        let part = entries.read(after: 18, limit: 2)
        #expect(part.entries.map(\.entry) == [19, 20])
        #expect(entries.read(after: part.next, limit: 100).entries.map(\.entry) == Array(21...25))
        #expect(entries.read(after: 25, limit: 1).entries.isEmpty)
        let even = entries.read(after: 16, limit: 2) { $0 % 2 == 0 }
        #expect(even.entries.map(\.entry) == [18, 20])
        #expect(entries.read(after: nil, limit: 2) { $0 % 2 == 0 }.entries.map(\.entry) == [22, 24])
    }

    @Test("the buffer of recent entries evicts entries to stay within its byte limit, even the newest if necessary")
    func bytes() {
        let entries = RecentEntries<Int>(countMax: 10, bytesMax: 100)
        for number in 1...10 { entries.add(number, bytes: 10) }
        entries.add(11, bytes: 80)
        #expect(entries.read(after: nil, limit: 100).entries.map(\.entry) == [9, 10, 11])
        // An entry that exceeds the byte limit by itself is not kept.
        entries.add(12, bytes: 101)
        #expect(entries.read(after: nil, limit: 100).entries.isEmpty)
    }

    @Test("reading recent entries with a cursor from an earlier process returns the latest entries")
    func restart() {
        let entries = RecentEntries<Int>(countMax: 10, bytesMax: 100)
        entries.add(1, bytes: 1)
        #expect(entries.read(after: 500, limit: 5).entries.map(\.entry) == [1])
    }
}
