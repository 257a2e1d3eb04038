import NIOCore

/// The messages that one node has accepted recently, in pages of whole entries. A value without I/O or clock.
///
/// An entry is the length of its `MessageRecord` (u32), its time on that node's clock (u64), the hash of its
/// publisher's client ID (u64), all little-endian, and the record.
package struct ReplayBuffer: Sendable {
    private struct Page: Sendable {
        var position: Int
        var lastTime: UInt64
        var bytes: [UInt8]
    }

    /// Where an entry is, until the buffer changes.
    struct Place {
        fileprivate var page: UInt32
        fileprivate var offset: UInt32
    }

    struct Entry {
        var place: Place
        var time: UInt64
        var publisher: UInt64
        var record: UnsafeRawBufferPointer
    }

    static var headerBytes: Int { 20 }

    private var pages: CircularBuffer<Page> = []
    /// The number of bytes ever appended.
    package private(set) var end: Int = 0
    /// Messages up to this time may have been evicted for lack of space.
    package var evictedThrough: UInt64 = 0

    package init() {}

    mutating func append(page bytes: [UInt8], lastTime: UInt64) {
        self.pages.append(Page(position: self.end, lastTime: lastTime, bytes: bytes))
        self.end += bytes.count
    }

    /// Moves the whole entries from the start of a peer's bytes into the buffer.
    package mutating func append(entriesOf bytes: inout [UInt8]) {
        var lastTime: UInt64 = 0
        let length = Self.forEachEntry(in: bytes, number: 0) { lastTime = max(lastTime, $0.time) }
        guard length > 0 else { return }
        self.append(page: Array(bytes[..<length]), lastTime: lastTime)
        bytes.removeFirst(length)
    }

    package mutating func trim(bytesMax: Int, before time: UInt64 = 0) {
        while let first = self.pages.first, first.lastTime < time || self.end - first.position > bytesMax {
            self.evictedThrough = max(self.evictedThrough, first.lastTime)
            self.pages.removeFirst()
        }
    }

    /// Reads the bytes that start at `position`. If those were evicted or are older than `time`, the result starts at a
    /// later page.
    package func read(from position: Int, since time: UInt64, bytesMax: Int) -> (position: Int, bytes: [UInt8]) {
        let start = min(max(position, self.pages.first { $0.lastTime >= time }?.position ?? self.end), self.end)
        var bytes: [UInt8] = []
        for page in self.pages where bytes.count < bytesMax {
            bytes += page.bytes.dropFirst(max(0, start - page.position)).prefix(bytesMax - bytes.count)
        }
        return (start, bytes)
    }

    /// The pages that were appended since `end` was at `position`. The result reports evictions only if they affect it.
    package func suffix(from position: Int) -> ReplayBuffer {
        var suffix = ReplayBuffer()
        suffix.pages.append(contentsOf: self.pages.reversed().prefix { $0.position >= position }.reversed())
        suffix.end = self.end
        if suffix.pages.first?.position ?? self.end > position { suffix.evictedThrough = self.evictedThrough }
        return suffix
    }

    /// Visits the entries from `time` on. Entries that the same shard recorded are visited in order.
    func forEachEntry(since time: UInt64, _ body: (Entry) -> Void) {
        for (number, page) in self.pages.enumerated() where page.lastTime >= time {
            _ = Self.forEachEntry(in: page.bytes, number: number) { if $0.time >= time { body($0) } }
        }
    }

    func withEntry(at place: Place, _ body: (Entry) -> Void) {
        self.pages[offset: Int(place.page)].bytes.withUnsafeBytes { bytes in
            if let entry = Self.entry(at: place, in: bytes) { body(entry) }
        }
    }

    /// - Returns: the length of the whole entries.
    private static func forEachEntry(in page: [UInt8], number: Int, _ body: (Entry) -> Void) -> Int {
        page.withUnsafeBytes { bytes in
            var offset = 0
            while let entry = Self.entry(at: Place(page: UInt32(number), offset: UInt32(offset)), in: bytes) {
                body(entry)
                offset += Self.headerBytes + entry.record.count
            }
            return offset
        }
    }

    /// Reads in place, after checking each length. The record is valid as long as `bytes` is.
    private static func entry(at place: Place, in bytes: UnsafeRawBufferPointer) -> Entry? {
        let (offset, start) = (Int(place.offset), Int(place.offset) + Self.headerBytes)
        guard start <= bytes.count else { return nil }
        let end = start + Int(bytes.loadUnaligned(fromByteOffset: offset, as: UInt32.self).littleEndian)
        guard end <= bytes.count else { return nil }
        return Entry(
            place: place,
            time: bytes.loadUnaligned(fromByteOffset: offset + 4, as: UInt64.self).littleEndian,
            publisher: bytes.loadUnaligned(fromByteOffset: offset + 12, as: UInt64.self).littleEndian,
            record: UnsafeRawBufferPointer(rebasing: bytes[start..<end])
        )
    }
}
