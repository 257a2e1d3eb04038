import Support

/// Part of the records of some buckets, in transit to a peer.
package struct DirectoryPage: Equatable, Codable, Sendable, CustomStringConvertible {
    /// Base64 of a run of fragments: the record's size, the fragment's offset and size, and its bytes.
    package var data: String
    /// The value of `after` for the next page; nil on the last page.
    package var next: String?

    /// Omits the data, which contains password hashes.
    package var description: String { "DirectoryPage(bytes: \(self.data.utf8.count))" }
}

/// Where the next page starts. The sender keeps no state between pages.
private struct PageCursor {
    var key: DirectoryKey
    /// The offset is valid only while the record has this digest.
    var digest: UInt64
    var offset: Int

    init(_ record: DirectoryRecord, offset: Int) {
        self.key = record.key
        self.digest = record.digest
        self.offset = offset
    }

    init(_ text: String) throws(DirectoryFormatError) {
        var decoder: DirectoryDecoder = DirectoryDecoder(Base64.decode(text) ?? [])
        self.key = try decoder.key()
        self.digest = UInt64(truncatingIfNeeded: try decoder.id())
        self.offset = Int(clamping: try decoder.number())
    }

    var text: String {
        var encoder: DirectoryEncoder = DirectoryEncoder()
        encoder.write(self.key)
        encoder.write(id: UInt128(self.digest))
        encoder.write(number: Int64(self.offset))
        return Base64.encode(encoder.bytes)
    }
}

extension Directory {
    /// The next page of some buckets. A record that changes between two of its fragments is sent again from its start.
    ///
    /// - Parameter bytesMax: the size before base64, which one fragment header may exceed. The default keeps the data
    ///   and the longest cursor below 1 MiB together.
    package func page(
        buckets: [UInt8],
        after: String?,
        bytesMax: Int = 700_000
    ) throws(DirectoryFormatError) -> DirectoryPage {
        var cursor: PageCursor?
        if let after { cursor = try PageCursor(after) }
        let firstBucket: UInt8 = cursor?.key.bucket ?? 0
        var encoder: DirectoryEncoder = DirectoryEncoder()
        for bucket in Set(buckets).sorted() where bucket >= firstBucket {
            for record in self.records(inBucket: bucket) {
                var start: Int = 0
                if let cursor, bucket == firstBucket {
                    if record.key < cursor.key { continue }
                    if record.digest == cursor.digest { start = min(cursor.offset, record.bytes.count) }
                }
                let room: Int = max(1, bytesMax) - encoder.bytes.count
                let end: Int = start + max(0, min(room, record.bytes.count - start))
                if end > start {
                    encoder.write(number: Int64(record.bytes.count))
                    encoder.write(number: Int64(start))
                    encoder.write(slice: record.bytes[start..<end])
                }
                guard end < record.bytes.count else { continue }
                return DirectoryPage(data: Base64.encode(encoder.bytes), next: PageCursor(record, offset: end).text)
            }
        }
        return DirectoryPage(data: Base64.encode(encoder.bytes), next: nil)
    }
}

/// Reassembles the records in consecutive pages from one peer.
package struct DirectoryPageReader: Sendable {
    /// The size limit of a reassembled record, which is enough for the history of 16 million changes.
    private static let recordBytesMax: Int64 = 256 * 1024 * 1024

    private var partial: [UInt8] = []

    package init() {}

    /// Returns the records that this page completes.
    package mutating func read(_ page: DirectoryPage) throws(DirectoryFormatError) -> [DirectoryRecord] {
        guard let bytes = Base64.decode(page.data) else { throw DirectoryFormatError("invalid base64") }
        guard !bytes.isEmpty || page.next == nil else { throw DirectoryFormatError("empty page") }
        var decoder: DirectoryDecoder = DirectoryDecoder(bytes)
        var records: [DirectoryRecord] = []
        while !decoder.isAtEnd {
            let size: Int64 = try decoder.number()
            let offset: Int64 = try decoder.number()
            let fragment: ArraySlice<UInt8> = try decoder.slice()
            if offset == 0 { self.partial = [] }
            guard size <= Self.recordBytesMax, offset == self.partial.count, fragment.count <= size - offset else {
                throw DirectoryFormatError("invalid fragment")
            }
            self.partial += fragment
            guard self.partial.count == size else { continue }
            records.append(try DirectoryRecord(bytes: self.partial))
            self.partial = []
        }
        guard page.next != nil || self.partial.isEmpty else { throw DirectoryFormatError("truncated") }
        return records
    }
}
