import LocalBroker
import NIOCore
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore
@testable import DunlinStorage

@Suite("Encoding of replicated changes")
struct ReplicatedChangesTests {
    @Test("every kind of replicated storage change survives encoding and decoding")
    func roundTrips() throws {
        var random = RandomChanges(seed: 1)
        for _ in 0..<1_000 {
            let changes = (0..<random.number(0...20)).map { _ in random.change() }
            #expect(try ReplicatedChanges.decode(ReplicatedChanges.encode(changes)) == changes)
        }
        let extremes: [StorageChange] = [
            .deleteSession(.max), .deleteSession(0), .delete(.message(.max)), .delete(.message(1 << 63)),
            .delete(.delivery(session: 1 << 63, message: 0)),
        ]
        #expect(try ReplicatedChanges.decode(ReplicatedChanges.encode(extremes)) == extremes)
    }

    @Test("the stored setting that marks a session as provisional is replicated")
    func provisionalMark() throws {
        let changes: [StorageChange] = [
            .put(.setting(Stored.Setting(name: "provisional/7", value: "1 2"))), .delete(.setting("provisional/7")),
        ]
        #expect(try ReplicatedChanges.decode(ReplicatedChanges.encode(changes)) == changes)
    }

    @Test("retained messages and the node's own settings are not replicated")
    func omitted() {
        let changes: [StorageChange] = [
            .put(.setting(Stored.Setting(name: "name", value: "a"))),
            .delete(.setting("incarnation")),
            .put(.retained(Stored.Retained(topic: [1], record: [2], stamp: 3))),
            .delete(.retained(topic: [1])),
            .deleteRetained(topic: [1], stamp: 3),
        ]
        #expect(ReplicatedChanges.encode(changes).readableBytes == 0)
    }

    @Test("decoding corrupt bytes as replicated changes either gives valid changes or reports malformed input")
    func fuzz() {
        var random = RandomChanges(seed: 2)
        for _ in 0..<fuzzInputs {
            let changes = (0..<3).map { _ in random.change() }
            var bytes = Array(ReplicatedChanges.encode(changes).readableBytesView)
            for _ in 0..<random.number(1...4) { bytes[random.number(0...(bytes.count - 1))] = random.number(0...255) }
            bytes.removeLast(random.number(0...min(2, bytes.count)))
            do throws(LinkError) {
                let read = try ReplicatedChanges.decode(ByteBuffer(bytes: bytes))
                #expect(read.count <= bytes.count / 2)
                #expect(try ReplicatedChanges.decode(ReplicatedChanges.encode(read)).count <= read.count)
            } catch {
                #expect(error.code == .malformed)
            }
        }
    }

    @Test(
        "replicated changes with invalid lengths, numbers or strings are rejected",
        arguments: [
            "0f", "13 00", "03 02 ff ff ff ff 0f", "03 02 05 61", "34 02 02 00 00 00 00", "05 02 80 80 04", "07 01 ff",
            "08",
        ]
    )
    func refused(bytes: String) {
        #expect(throws: LinkError.self) { try ReplicatedChanges.decode(ByteBuffer(hexadecimal: bytes)) }
    }

    @Test(
        "a replicated subscription with options or an identifier that MQTT cannot encode is rejected",
        arguments: [(3, 0), (1, 1 << 28)] as [(UInt8, UInt32)]
    )
    func unencodable(options: UInt8, identifier: UInt32) {
        let row = Stored.Subscription(session: 1, filter: [0x61], options: options, identifier: identifier, share: 0)
        #expect(throws: LinkError.self) {
            try ReplicatedChanges.decode(ReplicatedChanges.encode([.put(.subscription(row))]))
        }
    }

    @Test("replication adds at most 50 bytes of overhead for storing and then deleting a small message")
    func size() throws {
        var telemetry = Telemetry(publishers: 1)
        var record = ByteBuffer()
        telemetry.append(qos: 1, to: &record)
        // Skip the length prefix, because the change encodes its own.
        record.moveReaderIndex(forwardBy: 2)
        let number: UInt64 = 1_000_000 << 6 | 3
        let message = Stored.Message(number: number, record: Array(record.readableBytesView))
        let delivery = Stored.Delivery(
            session: 70_000,
            message: number,
            qos: 1,
            packetID: 60_000,
            isReceived: false,
            retain: false,
            share: 0,
            identifier: 0,
            size: UInt32(record.readableBytes)
        )
        var frames = ByteBuffer()
        let batches: [[StorageChange]] = [
            [.put(.message(message)), .put(.delivery(delivery))],
            [.delete(.delivery(session: 70_000, message: number)), .delete(.message(number))],
        ]
        for (batch, changes) in zip(500_000..., batches) {
            let replication = ReplicationMessage(
                generation: 1,
                batch: UInt64(batch),
                changes: ReplicatedChanges.encode(changes)
            )
            LinkFrame.replication(replication).encode(into: &frames)
        }
        #expect(frames.readableBytes - record.readableBytes <= 50)
    }

    @Test(
        "a replication frame with invalid flags or numbers is rejected",
        arguments: [
            "01 05 02", "01 05 06", "01 05 08", "01 05 10", "01 05 01 00", "00 05 00", "00 00 00 08 02",
            "01 05 08 10", "01 05 08 17", "01 05 08 41", "01 05 09 01 11", "00 00 08 11",
        ]
    )
    func wrongFrames(body: String) {
        #expect(throws: LinkError.self) { try LinkFrameDecoder.decode(type: 20, body: ByteBuffer(hexadecimal: body)) }
    }

    @Test("an unknown reason code for refusing a replica is decoded as a general refusal")
    func laterReason() throws {
        let frame = try LinkFrameDecoder.decode(type: 21, body: ByteBuffer(bytes: [0, 99]))
        #expect(frame == .replicated(.none(.unwilling)))
    }
}
