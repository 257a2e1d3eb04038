import DunlinClusterTypes
import NIOCore

/// Steps over the records of a batch without decoding them. It reads only each record's length and the flags with its
/// QoS.
enum RecordWalk {
    /// The size of the shortest record, which has only its flags and the length of an empty topic. The record's own
    /// length prefix is not counted.
    static let bytesMin = 3

    /// The end and kind of one record.
    struct Step {
        /// The offset after the record's last byte.
        var end: Int
        var flags: UInt8

        var qos: UInt8 { self.flags & 3 }
        /// The record is only for the share groups that it names.
        var namesGroups: Bool { self.flags & RecordFlags.groups != 0 }
    }

    /// The record whose length is at `offset`.
    static func step(_ span: RawSpan, at offset: Int) throws(LinkError) -> Step {
        var start = offset
        guard let length = try LinkInteger.read(span, at: &start, bytesMax: 4) else {
            throw LinkError(.malformed, "truncated record length")
        }
        guard length >= UInt64(self.bytesMin), length <= UInt64(span.byteCount - start) else {
            throw LinkError(.malformed, "invalid record length")
        }
        let flags = span.unsafeLoad(fromByteOffset: start, as: UInt8.self)
        guard flags & 3 < 3 else { throw LinkError(.malformed, "a record has QoS 3") }
        return Step(end: start + Int(length), flags: flags)
    }

    /// A placeholder record, with its length. Its list of share groups is empty, so it is delivered to no subscriber.
    static func placeholderRecord(qos: UInt8) -> [UInt8] {
        [10, RecordFlags.groups | qos, 5, 0, 0, 0, 0, 0, 0, 1, UInt8(ascii: "-")]
    }

    /// Counts the records. The last one must end where the bytes end.
    static func count(_ records: ByteBuffer) throws(LinkError) -> RecordBatch {
        let span = records.readableBytesSpan
        var offset = 0
        var count = 0
        var sequenced = 0
        while offset < span.byteCount {
            let step = try Self.step(span, at: offset)
            offset = step.end
            count += 1
            if step.qos > 0 { sequenced += 1 }
        }
        return RecordBatch(count: count, sequenced: sequenced, records: records)
    }
}

extension RecordBatch {
    /// Whether any record is a retained message.
    package var hasRetained: Bool {
        let records: ByteBuffer = self.records
        let span: RawSpan = records.readableBytesSpan
        var offset: Int = 0
        while offset < span.byteCount, let step = try? RecordWalk.step(span, at: offset) {
            if step.flags & RecordFlags.retain != 0 { return true }
            offset = step.end
        }
        return false
    }
}
