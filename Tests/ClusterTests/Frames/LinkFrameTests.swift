import LocalBroker
import NIOCore
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore

/// One frame of each kind, with its expected bytes.
enum GoldenFrames {
    static let hello = LinkHello(
        origin: "a",
        originEpoch: 0x0102_0304_0506_0708,
        target: "bc",
        targetEpoch: 9,
        stream: 3
    )
    static let digests = (0..<256).map { UInt64($0) }
    static let digestBytes = ByteBuffer(bytes: digests.flatMap { [0, 0, 0, 0, 0, 0, 0, UInt8($0)] }).hexadecimal
    static let report = CheckReport(
        request: 300,
        retainedCount: 5,
        retainedDigests: digests,
        states: [TableState(sequence: 300, count: 2, digest: 3)],
        peers: [
            CheckReport.Peer(
                name: "a",
                epoch: 9,
                isOutgoingUp: false,
                reason: "no",
                table: TableState(sequence: 4, count: 1, digest: 6)
            )
        ]
    )

    static let all: [(LinkFrame, String)] = [
        (
            .hello(hello),
            "26 01 44 4e 4c 4b 04 04 01 00 01 02 03 04 05 06 07 08 00 00 00 00 00 00 00 09 "
                + "00 00 00 00 00 00 00 03 01 61 02 62 63"
        ),
        (
            .helloResponse(
                LinkHelloResponse(
                    decision: .accepted,
                    version: 1,
                    compression: .zstd,
                    name: "bc",
                    epoch: 9,
                    sequence: 300,
                    tableSequence: 2,
                    frameBytesMax: 0x0100_0000
                )
            ),
            "28 02 44 4e 4c 4b 00 01 01 00 00 00 00 00 00 00 00 09 00 00 00 00 00 00 01 2c "
                + "00 00 00 00 00 00 00 02 01 00 00 00 02 62 63"
        ),
        (.position(nextSequence: 301), "03 03 ad 02"),
        (
            .publish(TestRecord.batch([(1, 1), (2, 0)])),
            "1c 04 02 0c 01 00 01 74 00 00 00 00 00 00 00 01 0c 00 00 01 74 00 00 00 00 00 00 00 02"
        ),
        (.publishOnce(TestRecord.batch([(2, 0)])), "0f 05 01 0c 00 00 01 74 00 00 00 00 00 00 00 02"),
        (
            .tableDelta(
                firstSequence: 3,
                changes: [
                    TableChange(filter: Array("a/+".utf8), interest: 1),
                    TableChange(filter: Array("b".utf8), interest: nil),
                ]
            ),
            "0c 06 01 03 02 01 03 61 2f 2b ff 01 62"
        ),
        (
            .tableDelta(
                firstSequence: 3,
                changes: [
                    TableChange(filter: Array("$share/g/t".utf8), interest: 1, members: 201),
                    TableChange(filter: Array("$share/g/t".utf8), interest: nil),
                ]
            ),
            "1e 06 01 03 02 01 0a 24 73 68 61 72 65 2f 67 2f 74 c9 01 ff 0a 24 73 68 61 72 65 2f 67 2f 74"
        ),
        (.snapshotBegin(sequence: 300, count: 1), "05 07 01 ac 02 01"),
        (.snapshotEntries([TableChange(filter: Array("#".utf8), interest: 2)]), "06 08 01 01 02 01 23"),
        (.snapshotEnd(digest: 0xFEDC_BA98_7654_3210), "0a 09 01 fe dc ba 98 76 54 32 10"),
        (
            .retainedRecords(TestRecord.batch([(1, 1)]), isLast: true),
            "10 0a 01 01 0c 01 00 01 74 00 00 00 00 00 00 00 01"
        ),
        (
            .heartbeat(LinkHeartbeat(sequence: 300, tableSequence: 2, tableDigest: 1, retainedDigest: 2)),
            "14 0b ac 02 02 00 00 00 00 00 00 00 01 00 00 00 00 00 00 00 02"
        ),
        (.control(ByteBuffer(bytes: [7])), "02 10 07"),
        (.acknowledgement(sequence: 301, tableSequence: 2), "04 0c ad 02 02"),
        (.held(sequence: 301), "03 84 ad 02"),
        (.completedJobs([0x0102]), "0a 88 01 00 00 00 00 00 00 01 02"),
        (.waitingPublisher, "01 89"),
        (.writeRequest, "01 8d"),
        (.membership(.register(ByteBuffer(string: "{}"))), "05 8e 00 02 7b 7d"),
        (.membership(.routesRequest), "02 8e 01"),
        (.membership(.routes([TableChange(filter: [0x61], interest: 5)])), "06 8e 02 01 05 01 61"),
        (.membership(.routesEnd([NodeID(name: "a", epoch: 7)])), "06 8e 03 01 01 61 07"),
        (.verifiedPasswords([1 << 120 | 2]), "12 8a 01 01 00 00 00 00 00 00 00 00 00 00 00 00 00 00 02"),
        (
            .backpressure([.init(.busyGroup, filter: Array("$share/g/t".utf8))]),
            "0e 86 01 03 0a 24 73 68 61 72 65 2f 67 2f 74"
        ),
        (.backpressure([.init(.slow, filter: [0x61]), .init(.full, filter: [0x23])]), "08 86 02 00 01 61 01 01 23"),
        (
            .outbox(.init(isDurable: true, hasMessages: false, absent: [.init(NodeID(name: "a", epoch: 7), .active)])),
            "07 87 01 01 01 61 07 01"
        ),
        (.written(sequence: 301), "03 85 ad 02"),
        (
            .connections(ConnectionPage(connections: [AcceptedConnection(client: 1, epoch: 2)], serial: 300)),
            "14 16 01 00 00 00 00 00 00 00 01 00 00 00 00 00 00 00 02 ac 02"
        ),
        (.snapshotRequest, "02 0d 01"),
        (
            .retainedRequest(digests: digests),
            "81 10 0e " + digestBytes
        ),
        (.close(.superseded), "02 0f 01"),
        (.checkRequest(300), "03 80 ac 02"),
        (.request(number: 300, ByteBuffer(string: "?")), "04 82 ac 02 3f"),
        (.response(number: 300, isLast: true, ByteBuffer(string: "!")), "05 83 ac 02 01 21"),
        (
            .checkReport(report),
            [
                "b5 20 81 ac 02 01 05", ByteBuffer(repeating: 0, count: 2048).hexadecimal,
                "01 ac 02 02 00 00 00 00 00 00 00 03",
                "01 01 61 00 00 00 00 00 00 00 09 02 02 6e 6f 04 01 00 00 00 00 00 00 00 06",
                "00 00 00 00 00 00 00 00", digestBytes, "00 00 00",
            ].joined(separator: " ")
        ),
        (
            .relay(RelayRequest(origin: "a", originEpoch: 1, target: "bc", targetEpoch: 9)),
            "1a 11 44 4e 4c 4b 00 00 00 00 00 00 00 01 00 00 00 00 00 00 00 09 01 61 02 62 63"
        ),
        (.relayResponse(.noLink), "02 12 02"),
        (.clocks(LinkClocks(monotonic: 258, wall: 3)), "11 13 00 00 00 00 00 00 01 02 00 00 00 00 00 00 00 03"),
        (
            .replication(ReplicationMessage(generation: 2, batch: 300, page: .init(number: 7, isLast: true))),
            "06 14 02 ac 02 03 07"
        ),
        (
            .replication(
                ReplicationMessage(
                    generation: 2,
                    batch: 300,
                    comparison: .init(table: .messages, isFirst: true, isLast: false)
                )
            ),
            "06 14 02 ac 02 08 13"
        ),
        (.replicated(.replicated(ReplicaPosition(generation: 2, batch: 300, page: 7))), "05 15 02 ac 02 07"),
        (.replicated(.none(.diskShort)), "03 15 00 02"),
    ]
}

@Suite("Frames of a link")
struct LinkFrameTests {
    @Test("every link frame encodes to its expected bytes", arguments: GoldenFrames.all.indices)
    func goldenEncode(index: Int) {
        let (frame, bytes) = GoldenFrames.all[index]
        var buffer = ByteBuffer()
        frame.encode(into: &buffer)
        #expect(buffer.hexadecimal == bytes)
    }

    @Test("every link frame decodes from its expected bytes", arguments: GoldenFrames.all.indices)
    func goldenDecode(index: Int) throws {
        let (frame, bytes) = GoldenFrames.all[index]
        var decoder = LinkFrameDecoder(frameBytesMax: 8_192)
        decoder.buffer = ByteBuffer(hexadecimal: bytes)
        #expect(try decoder.next() == frame)
        #expect(try decoder.next() == nil)
        #expect(decoder.buffer.readableBytes == 0)
    }

    @Test("a stream of link frames decodes to the same frames however it is split into reads")
    func splits() throws {
        var whole = ByteBuffer()
        for (frame, _) in GoldenFrames.all { frame.encode(into: &whole) }
        for size in [1, 2, 3, 7, 64, 1_000] {
            var decoder = LinkFrameDecoder(frameBytesMax: 8_192)
            var input = whole
            var frames: [LinkFrame] = []
            while input.readableBytes > 0 {
                var piece = input.readSlice(length: min(size, input.readableBytes)) ?? ByteBuffer()
                decoder.buffer.writeBuffer(&piece)
                while let frame = try decoder.next() { frames.append(frame) }
                decoder.reclaim()
            }
            #expect(frames == GoldenFrames.all.map(\.0))
        }
    }

    @Test("a link frame with a truncated body is rejected", arguments: GoldenFrames.all.indices)
    func truncations(index: Int) throws {
        let (frame, bytes) = GoldenFrames.all[index]
        var body = ByteBuffer(hexadecimal: bytes)
        while let byte = body.readInteger(as: UInt8.self), byte & 0x80 != 0 {}
        body.moveReaderIndex(forwardBy: 1)
        for length in 0..<body.readableBytes {
            let truncated = try #require(body.getSlice(at: body.readerIndex, length: length))
            #expect(throws: LinkError.self) { try LinkFrameDecoder.decode(type: frame.type, body: truncated) }
        }
    }

    @Test("a link frame whose length exceeds the limit is rejected before its body arrives")
    func tooLarge() {
        var decoder = LinkFrameDecoder(frameBytesMax: 100)
        decoder.buffer = ByteBuffer(bytes: [0x65])
        #expect(throws: LinkError(.tooLarge, "frame of 101 bytes exceeds the limit of 100")) { try decoder.next() }
        decoder.buffer = ByteBuffer(bytes: [0xFF, 0xFF, 0xFF, 0xFF, 0x0F])
        #expect(throws: LinkError.self) { try decoder.next() }
        decoder.buffer = ByteBuffer(bytes: [0xFF, 0xFF, 0xFF, 0xFF, 0xFF])
        #expect(throws: LinkError.self) { try decoder.next() }
    }

    @Test("unknown link frame types of 128 and above are skipped, and lower ones are rejected")
    func unknownTypes() throws {
        #expect(try LinkFrameDecoder.decode(type: 200, body: ByteBuffer(bytes: [1, 2])) == .skipped(type: 200))
        #expect(throws: LinkError.self) { try LinkFrameDecoder.decode(type: 99, body: ByteBuffer()) }
        #expect(throws: LinkError.self) { try LinkFrameDecoder.decode(type: 0, body: ByteBuffer()) }
    }

    @Test("integers in link frames survive a round trip, and padded or oversized encodings are rejected")
    func integers() throws {
        for value in [0, 1, 127, 128, 300, 16_383, 16_384, UInt64(UInt32.max), .max] {
            var buffer = ByteBuffer()
            buffer.writeLinkInteger(value)
            var offset = 0
            #expect(buffer.readableBytes == LinkInteger.size(of: value))
            #expect(try LinkInteger.read(buffer.readableBytesSpan, at: &offset) == value)
            #expect(offset == buffer.readableBytes)
        }
        for bytes in [[0x80, 0x00], Array(repeating: 0xFF, count: 11), Array(repeating: 0xFF, count: 9) + [0x02]] {
            let buffer = ByteBuffer(bytes: bytes.map(UInt8.init))
            var offset = 0
            #expect(throws: LinkError.self) { try LinkInteger.read(buffer.readableBytesSpan, at: &offset) }
        }
    }

    @Test("the link decoder can tell from the first few bytes that a connection does not start with a hello frame")
    func foreignProtocols() throws {
        var decoder = LinkFrameDecoder(frameBytesMax: 8_192)
        for byte in ByteBuffer(hexadecimal: "26 01 44 4e 4c 4b 01 01").readableBytesView {
            #expect(try decoder.canBeHello())
            decoder.buffer.writeInteger(byte)
        }
        #expect(try decoder.canBeHello())
        decoder.buffer = ByteBuffer(hexadecimal: "1a 11 44 4e 4c 4b 00")
        #expect(try decoder.canBeHello())
        for bytes in ["47 45", "26 02", "26 01 44 4e 4c 4c"] {
            decoder.buffer = ByteBuffer(hexadecimal: bytes)
            #expect(try !decoder.canBeHello())
        }
    }

    @Test("a cluster check report keeps its wall clock time and replication state when it is encoded and decoded")
    func longerReport() throws {
        var report = GoldenFrames.report
        report.wallMilliseconds = 1_760_000_000_000
        report.lacksReplica = true
        report.missingReplicas = 2
        report.unsafeBacklog = 300
        var buffer = ByteBuffer()
        LinkFrame.checkReport(report).encode(into: &buffer)
        var decoder = LinkFrameDecoder(frameBytesMax: 10_000)
        decoder.buffer = buffer
        #expect(try decoder.next() == .checkReport(report))
    }

    @Test(
        "a link hello keeps its failover record when it is encoded and decoded",
        arguments: ["d", nil]
    )
    func failoverRecord(via: String?) throws {
        var hello = GoldenFrames.hello
        hello.via = via
        hello.failoverRecord = LinkHello.FailoverRecord(epoch: 8, batch: 300, mayBeStale: via == nil)
        var buffer = ByteBuffer()
        LinkFrame.hello(hello).encode(into: &buffer)
        // Earlier releases read a relay's name after the target's, and ignore the remaining bytes.
        let carrier = via == nil ? "01 61" : "01 64"
        let mayBeStale = via == nil ? "01" : "00"
        let failoverRecord = "00 00 00 00 00 00 00 08 00 00 00 00 00 00 01 2c \(mayBeStale)"
        #expect(buffer.hexadecimal.hasSuffix("\(carrier) \(failoverRecord) 00 00"))
        var decoder = LinkFrameDecoder(frameBytesMax: LinkProtocol.helloBytesMax)
        decoder.buffer = buffer
        #expect(try decoder.next() == .hello(hello))
    }

    @Test("a link hello keeps the initiator's count of linked members when it is encoded and decoded")
    func linkedCount() throws {
        var hello = GoldenFrames.hello
        hello.linkedCount = 258
        var buffer = ByteBuffer()
        LinkFrame.hello(hello).encode(into: &buffer)
        #expect(buffer.hexadecimal.hasSuffix("01 61 \(String(repeating: "00 ", count: 17))01 02"))
        var decoder = LinkFrameDecoder(frameBytesMax: LinkProtocol.helloBytesMax)
        decoder.buffer = buffer
        #expect(try decoder.next() == .hello(hello))
    }

    @Test("a relayed link hello keeps the relay's name when it is encoded and decoded")
    func via() throws {
        var hello = GoldenFrames.hello
        hello.via = "d"
        var buffer = ByteBuffer()
        LinkFrame.hello(hello).encode(into: &buffer)
        #expect(
            buffer.hexadecimal
                == "28 01 44 4e 4c 4b 04 04 01 00 01 02 03 04 05 06 07 08 00 00 00 00 00 00 00 09 "
                + "00 00 00 00 00 00 00 03 01 61 02 62 63 01 64"
        )
        var decoder = LinkFrameDecoder(frameBytesMax: 8_192)
        decoder.buffer = buffer
        #expect(try decoder.next() == .hello(hello))
    }

    @Test("a link handshake chooses the highest protocol version that both nodes support")
    func versions() {
        var hello = GoldenFrames.hello
        hello.versionMin = 1
        hello.versionMax = 7
        #expect(hello.commonVersion(minimum: 1, maximum: 3) == 3)
        #expect(hello.commonVersion(minimum: 8, maximum: 9) == nil)
        hello.versionMin = 5
        #expect(hello.commonVersion(minimum: 1, maximum: 4) == nil)
    }

    @Test("corrupt and random bytes decode to a typed error or to link frames that survive a round trip")
    func fuzz() {
        var generator = SplitMix64(seed: 1)
        for input in 0..<fuzzInputs {
            var bytes: [UInt8]
            if input % 4 == 0 {
                bytes = (0..<Int.random(in: 0..<200, using: &generator)).map { _ in
                    UInt8.random(in: 0...255, using: &generator)
                }
            } else {
                let golden = GoldenFrames.all[Int.random(in: 0..<GoldenFrames.all.count, using: &generator)].0
                var buffer = ByteBuffer()
                golden.encode(into: &buffer)
                bytes = Array(buffer.readableBytesView)
                for _ in 0..<Int.random(in: 1...4, using: &generator) {
                    bytes[Int.random(in: 0..<bytes.count, using: &generator)] = .random(in: 0...255, using: &generator)
                }
            }
            var decoder = LinkFrameDecoder(frameBytesMax: 8_192)
            decoder.buffer.writeBytes(bytes)
            do throws(LinkError) {
                while let frame = try decoder.next() {
                    // A frame that was read must be the same after it is written and read again.
                    if case .skipped = frame { continue }
                    if case .close = frame { continue }
                    var again = LinkFrameDecoder(frameBytesMax: 8_192)
                    frame.encode(into: &again.buffer)
                    #expect(try again.next() == frame)
                }
            } catch {
                continue
            }
        }
    }
}
