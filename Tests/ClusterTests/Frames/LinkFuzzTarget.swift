import DunlinStorage
import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinClusterCore
@testable import LocalBroker

/// An input is read both as a stream of frames and as one frame without its length, which lets mutations resize the
/// body.
@Suite("Fuzz target for link frames")
struct LinkFuzzTarget: FuzzTarget {
    @Test("the link frame fuzz target passes on its seeds and regression inputs")
    func corpus() throws { try Self.checkCorpus() }

    static func seeds() -> [[UInt8]] {
        var frames: [LinkFrame] = GoldenFrames.all.map(\.0)
        for (message, _) in MigrationMessageTests.all { frames.append(.control(message.encode())) }
        var random = RandomChanges(seed: 1)
        for _ in 0..<20 {
            let changes = (0..<3).map { _ in random.change() }
            frames.append(
                .replication(ReplicationMessage(generation: 1, batch: 2, changes: ReplicatedChanges.encode(changes)))
            )
        }
        var records = ByteBuffer()
        TestRecord.append(qos: 2, groups: ["$share/g/t"], payload: [UInt8](repeating: 1, count: 90), to: &records)
        frames.append(.publish(RecordBatch(count: 1, sequenced: 1, records: records)))
        var report = GoldenFrames.report
        report.lacksReplica = true
        frames.append(.checkReport(report))
        let streams: [[UInt8]] = frames.map { Self.encode($0) }
        let withoutLengths: [[UInt8]] = streams.map { Array($0.drop(while: { $0 >= 0x80 }).dropFirst()) }
        return streams + withoutLengths
    }

    static func run(_ input: [UInt8]) throws -> Bool {
        guard let type = input.first else { return false }
        var frames = Self.decode([input[...]])
        let split = Self.decode([input[..<(input.count / 2)], input[(input.count / 2)...]])
        try Self.require(split == frames, "splitting the stream changes the frames")
        if let frame = try? LinkFrameDecoder.decode(type: type, body: ByteBuffer(bytes: input.dropFirst())) {
            frames.append(frame)
        }
        for frame in frames { try Self.check(frame: frame) }
        return !frames.isEmpty
    }

    private static func encode(_ frame: LinkFrame) -> [UInt8] {
        var buffer = ByteBuffer()
        frame.encode(into: &buffer)
        return Array(buffer.readableBytesView)
    }

    /// The frames before the first error.
    private static func decode(_ pieces: [ArraySlice<UInt8>]) -> [LinkFrame] {
        var decoder = LinkFrameDecoder(frameBytesMax: 1 << 20)
        var frames: [LinkFrame] = []
        for piece in pieces {
            decoder.buffer.writeBytes(piece)
            _ = try? decoder.canBeHello()
            do {
                while let frame = try decoder.next() { frames.append(frame) }
            } catch {
                return frames
            }
            decoder.reclaim()
        }
        return frames
    }

    private static func check(frame: LinkFrame) throws {
        switch frame {
        case .skipped: return
        case .checkReport(let report):
            // The encoder truncates long reasons.
            if report.peers.contains(where: { $0.reason.utf8.count > CheckReport.reasonBytesMax }) { return }
        case .control(let body): try Self.check(control: body)
        case .replication(let batch): try Self.check(changes: batch.changes)
        case .publish(let batch), .publishOnce(let batch), .retainedRecords(let batch, _): try Self.check(batch: batch)
        default: break
        }
        try Self.require(Self.decode([Self.encode(frame)[...]]) == [frame], "a round trip changes \(frame)")
    }

    private static func check(control body: ByteBuffer) throws {
        guard let message = try? MigrationMessage.decode(body) else { return }
        try Self.require(MigrationMessage.decode(message.encode()) == message, "a round trip changes \(message)")
    }

    private static func check(changes body: ByteBuffer) throws {
        guard let changes = try? ReplicatedChanges.decode(body) else { return }
        // The encoder omits settings that are not replicated.
        let replicated = changes.filter { ReplicatedChanges.encode([$0]).readableBytes > 0 }
        let again = try ReplicatedChanges.decode(ReplicatedChanges.encode(changes))
        try Self.require(again == replicated, "a round trip changes \(replicated)")
    }

    private static func check(batch: RecordBatch) throws {
        var rewritten = batch.records
        MessageRecord.shiftExpiry(in: &rewritten, by: 1_000)
        let counted = try RecordWalk.count(rewritten)
        try Self.require(
            counted.count == batch.count && counted.sequenced == batch.sequenced,
            "rewriting loses records"
        )
        var encoded = ByteBuffer()
        Self.forEachMessage(in: batch.records) { message in
            _ = MessageOrigin(message.origin)
            MessageRecord.appendWithLength(message, qos: message.qos, to: &encoded)
        }
        let fields = Self.fields(of: batch.records)
        try Self.require(Self.fields(of: rewritten) == fields, "rewriting changes a message")
        try Self.require(Self.fields(of: encoded) == fields, "a round trip changes a message")
    }

    private static func fields(of records: ByteBuffer) -> [[UInt8]] {
        var fields: [[UInt8]] = []
        Self.forEachMessage(in: records) { message in
            fields.append([message.qos.rawValue, message.retain ? 1 : 0])
            for field in [message.topic, message.properties, message.payload] { fields.append([UInt8](field)) }
            if let groups = NamedGroups(message.groups) { fields += groups.filters }
        }
        return fields
    }

    /// A view points into the buffer and must not outlive the call of `body`.
    private static func forEachMessage(in records: ByteBuffer, _ body: (MessageView) -> Void) {
        records.withUnsafeReadableBytes { bytes in _ = MessageRecord.forEach(in: bytes, body) }
    }
}
