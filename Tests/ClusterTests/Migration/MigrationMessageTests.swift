import LocalBroker
import NIOCore
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Control messages of session migration")
struct MigrationMessageTests {
    private static let laggingPeer = NodeID(name: "x", epoch: 5)

    /// One message of each kind, with its expected bytes.
    static let all: [(MigrationMessage, String)] = [
        (
            .claim(.init(number: 300, epoch: 2, discards: true, clientID: "ab", userName: "u")),
            "01 ac 02 00 00 00 00 00 00 00 02 03 02 61 62 01 75"
        ),
        (
            .claim(.init(number: 1, epoch: 2, discards: false, clientID: "ab", userName: nil)),
            "01 01 00 00 00 00 00 00 00 02 00 02 61 62"
        ),
        (.response(claim: 3, .refused, epoch: 9), "02 03 01 00 00 00 00 00 00 00 09"),
        (
            .subscriptions(
                claim: 3,
                epoch: 9,
                isLast: true,
                laggingPeers: [Self.laggingPeer],
                ByteBuffer(bytes: [7, 8])
            ),
            "03 03 00 00 00 00 00 00 00 09 01 01 00 00 00 00 00 00 00 05 01 78 07 08"
        ),
        (.markerRequest(claim: 3, source: "g", tableSequence: 300), "04 03 ac 02 01 67"),
        (.marker(ClaimKey(destination: "c", number: 3), source: "g"), "05 03 01 63 01 67"),
        (.state(claim: 3, isLast: false, laggingPeers: [], ByteBuffer(bytes: [7])), "06 03 00 00 07"),
        (
            .state(
                claim: 3,
                isLast: true,
                laggingPeers: [Self.laggingPeer, NodeID(name: "yz", epoch: 1)],
                ByteBuffer()
            ),
            "06 03 01 02 00 00 00 00 00 00 00 05 01 78 00 00 00 00 00 00 00 01 02 79 7a"
        ),
        (.taken(claim: 3, laggingPeers: []), "07 03 00"),
        (.taken(claim: 3, laggingPeers: [Self.laggingPeer]), "07 03 01 00 00 00 00 00 00 00 05 01 78"),
        (.cancelled(claim: 3), "08 03"),
        (
            .owned([HeldSession(clientID: "ab", epoch: 9), HeldSession(clientID: "", epoch: 1)]),
            "09 02 00 00 00 00 00 00 00 09 02 61 62 00 00 00 00 00 00 00 01 00"
        ),
        (
            .offer([
                OfferedSession(clientID: "ab", userName: "u", epoch: 9),
                OfferedSession(clientID: "", userName: nil, epoch: 1),
            ]),
            "0a 02 00 00 00 00 00 00 00 09 01 02 61 62 01 75 00 00 00 00 00 00 00 01 00 00"
        ),
        (.ready(claim: 3, laggingPeer: Self.laggingPeer), "0b 03 00 00 00 00 00 00 00 05 01 78"),
        (
            .residual(claim: 3, laggingPeer: Self.laggingPeer, isMarked: true, isLast: false, ByteBuffer(bytes: [7])),
            "0c 03 00 00 00 00 00 00 00 05 01 78 02 07"
        ),
        (.replica(claim: 3, primary: Self.laggingPeer), "0d 03 00 00 00 00 00 00 00 05 01 78"),
        (
            .promotedReplica(
                PromotionNotice(
                    primary: Self.laggingPeer,
                    node: NodeID(name: "y", epoch: 6),
                    port: 7_947,
                    batch: 300,
                    isPrimaryDead: true
                )
            ),
            "0e 00 00 00 00 00 00 00 00 05 01 78 00 00 00 00 00 00 00 06 01 79 1f 0b ac 02 00 01"
        ),
        (.promotionEnded(Self.laggingPeer, isDone: true), "0f 00 00 00 00 00 00 00 00 05 01 78 01"),
        (.replicatedElsewhere(batch: 300), "11 ac 02"),
        (.barrier(300), "15 ac 02"),
        (.barrierPassed(3, wasLaggingPeer: true), "16 03 01"),
        (.flush(3), "1b 03"),
        (.flushed(3), "1c 03"),
        (.handedOff(claim: 3, holder: Self.laggingPeer), "17 03 00 00 00 00 00 00 00 05 01 78"),
        (.failoverRecords([:]), "12 00"),
        (
            .failoverRecords(["x": LinkHello.FailoverRecord(epoch: 5, batch: 300, mayBeStale: true)]),
            "12 01 00 00 00 00 00 00 00 05 01 78 ac 02 01"
        ),
    ]

    @Test("every migration message encodes to and decodes from its expected bytes", arguments: Self.all.indices)
    func golden(index: Int) throws {
        let (message, bytes) = Self.all[index]
        #expect(message.encode().hexadecimal == bytes)
        #expect(try MigrationMessage.decode(ByteBuffer(hexadecimal: bytes)) == message)
    }

    @Test(
        "a malformed migration message is rejected with a typed error",
        arguments: [
            "", "00 01", "09 01", "02 03 03", "06 03 02", "07", "09 ff 7f", "0a 01", "0a ff 7f", "06 03 00 ff 7f",
            "07 03 02 01 78",
            "0b 03", "12 01", "12 ff 7f", "0c 03 00 00 00 00 00 00 00 05 01 78 04",
        ]
    )
    func malformed(bytes: String) {
        #expect(throws: LinkError.self) { try MigrationMessage.decode(ByteBuffer(hexadecimal: bytes)) }
    }

    @Test("decoding corrupt or random bytes as a migration message either fails cleanly or gives a valid message")
    func fuzz() {
        var generator = SplitMix64(seed: 2)
        for input in 0..<fuzzInputs {
            var bytes = (0..<Int.random(in: 0..<60, using: &generator)).map { _ in
                UInt8.random(in: 0...255, using: &generator)
            }
            if input % 4 > 0 {
                bytes = Array(Self.all[input % Self.all.count].0.encode().readableBytesView)
                for _ in 0..<Int.random(in: 1...3, using: &generator) {
                    bytes[Int.random(in: 0..<bytes.count, using: &generator)] = .random(in: 0...255, using: &generator)
                }
            }
            guard let message = try? MigrationMessage.decode(ByteBuffer(bytes: bytes)) else { continue }
            #expect((try? MigrationMessage.decode(message.encode())) == message)
        }
    }

    @Test("a long migration message body is split into several parts, and an empty body is sent as one empty part")
    func parts() {
        #expect(MigrationMessage.parts(of: ByteBuffer()) == [ByteBuffer()])
        let whole = ByteBuffer(repeating: 1, count: MigrationMessage.partBytes + 1)
        #expect(MigrationMessage.parts(of: whole).map(\.readableBytes) == [MigrationMessage.partBytes, 1])
    }
}
