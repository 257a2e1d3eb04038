/// The tags of a member as Serf writes them into memberlist's meta: 0xFF and a msgpack map of text to text
/// (`encodeTags` in Serf's serf/serf.go).
enum SerfTags {
    /// memberlist's `MetaMaxSize`.
    static let bytesMax = 512
    private static let magic: UInt8 = 0xff
    private static let entriesMax = 256

    /// Encodes the tags sorted by key, so that equal tags produce equal bytes.
    static func encode(_ tags: [String: String]) -> [UInt8] {
        var writer = MessagePackWriter()
        writer.writeByte(self.magic)
        writer.writeMap(count: tags.count)
        for (key, value) in tags.sorted(by: { $0.key < $1.key }) {
            writer.writeText(key)
            writer.writeText(value)
        }
        return writer.bytes
    }

    /// The meta of a Dunlin node: its tags and its boot epoch.
    static func encode(_ tags: [String: String], bootEpoch: UInt64) -> [UInt8] {
        self.encode(tags.merging([Member.epochTag: String(bootEpoch)]) { $1 })
    }

    /// Decodes the meta field as Serf agents do. A value that does not begin with 0xFF is a legacy role name, and a
    /// malformed value yields no tags.
    static func decode(_ meta: [UInt8]) -> [String: String] {
        guard let first = meta.first else { return [:] }
        guard first == self.magic else { return ["role": String(decoding: meta, as: UTF8.self)] }
        var reader = MessagePackReader(meta, range: 1..<meta.count)
        do throws(WireError) {
            var tags: [String: String] = [:]
            var remaining = try reader.readMapCount(limit: self.entriesMax)
            while let key = try reader.nextKey(&remaining) { tags[key] = try reader.readText() }
            return tags
        } catch {
            return [:]
        }
    }
}
