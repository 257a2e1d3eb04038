import Dunlin
import DunlinControl
import Foundation
import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinAdminCommands
@testable import node

/// `Scenario` in `test_mosquitto_import.py` describes the samples.
private let sampleVersions: [String] = ["1.6.8", "1.6.15", "2.1.2"]

@Suite("Reading a mosquitto.db")
struct MosquittoDatabaseTests {
    private typealias Chunk = (type: UInt32, body: [UInt8])

    /// A time soon after the samples were written, in seconds since the Unix epoch.
    private static let now: Int64 = 1_800_000_000
    private static let headerBytes: Int = 23
    private static let messageChunk: UInt32 = 2
    private static let clientChunk: UInt32 = 6

    private func sample(_ version: String) throws -> [UInt8] {
        let tests: URL = URL(fileURLWithPath: #filePath).deletingLastPathComponent().deletingLastPathComponent()
        let file: URL = tests.appendingPathComponent("EndToEndTests/samples/mosquitto_databases/\(version).db")
        return [UInt8](try Data(contentsOf: file))
    }

    private func content(of file: [UInt8], now: Int64 = Self.now) throws -> MosquittoContent {
        try MosquittoContent(MosquittoDatabase(ByteBuffer(bytes: file)), nowSeconds: now)
    }

    /// The retained messages and sessions that `node import` would upload.
    private func items(of content: MosquittoContent) throws -> ([RetainedItem], [ImportedSession]) {
        var retained: [RetainedItem] = []
        for offset in content.retained {
            retained.append(RetainedItem(message: try content.message(at: offset), time: 1))
        }
        var sessions: [ImportedSession] = []
        for session in content.sessions {
            var imported: ImportedSession = session.head
            for delivery in session.deliveries {
                var resolved: ImportedSession.Delivery = try content.resolve(delivery)
                // A queued message gets its packet identifier when it is sent.
                if resolved.state == .queued { resolved.packetID = 0 }
                imported.deliveries.append(resolved)
            }
            sessions.append(imported)
        }
        return (retained, sessions)
    }

    private func encode(_ retained: [RetainedItem], _ sessions: [ImportedSession]) throws -> ByteBuffer {
        var buffer = ByteBuffer()
        for item in retained { try ImportBatch.append(item, to: &buffer) }
        for session in sessions { try ImportBatch.append(session, to: &buffer) }
        return buffer
    }

    /// - Throws: unless the node would decode exactly what the command has read.
    private func roundTrip(_ content: MosquittoContent) throws -> ImportBatch {
        let (retained, sessions): ([RetainedItem], [ImportedSession]) = try self.items(of: content)
        let batch: ImportBatch = try ImportBatch(decoding: self.encode(retained, sessions))
        guard batch.retained == retained, batch.sessions == sessions else {
            throw FuzzFailure("the batch differs from the database")
        }
        return batch
    }

    private func batch(of file: [UInt8], now: Int64 = Self.now) throws -> ImportBatch {
        try self.roundTrip(self.content(of: file, now: now))
    }

    private func chunks(of file: [UInt8]) throws -> [Chunk] {
        var buffer = ByteBuffer(bytes: file.dropFirst(Self.headerBytes))
        var chunks: [Chunk] = []
        while let type: UInt32 = buffer.readInteger(), let length: UInt32 = buffer.readInteger() {
            guard let body: [UInt8] = buffer.readBytes(length: Int(length)) else {
                throw FuzzFailure("the sample is truncated")
            }
            chunks.append((type: type, body: body))
        }
        return chunks
    }

    /// Returns `file` with `edit` applied to the body of each chunk of the given type, and those chunks' lengths
    /// updated.
    private func editing(_ file: [UInt8], type: UInt32, _ edit: (inout [UInt8]) -> Void) throws -> [UInt8] {
        var buffer = ByteBuffer(bytes: file.prefix(Self.headerBytes))
        for chunk in try self.chunks(of: file) {
            var body: [UInt8] = chunk.body
            if chunk.type == type { edit(&body) }
            buffer.writeInteger(chunk.type)
            buffer.writeInteger(UInt32(body.count))
            buffer.writeBytes(body)
        }
        return Array(buffer.readableBytesView)
    }

    /// Most mutations keep the length, because any other change makes the following chunks unreadable.
    private func mutated(_ original: [UInt8], using generator: inout SplitMix64) -> [UInt8] {
        let boundaries: [UInt8] = [0x00, 0x01, 0x02, 0x03, 0x23, 0x2B, 0x7F, 0x80, 0xFF]
        var bytes: [UInt8] = original
        for _ in 0..<Int.random(in: 1...3, using: &generator) {
            let index: Int = Int.random(in: bytes.indices, using: &generator)
            switch Int.random(in: 0..<12, using: &generator) {
            case 0: bytes.remove(at: index)
            case 1: bytes.insert(UInt8.random(in: 0...255, using: &generator), at: index)
            case 2...4: bytes[index] = UInt8.random(in: 0...255, using: &generator)
            case 5...7: bytes[index] = boundaries[Int.random(in: boundaries.indices, using: &generator)]
            default: bytes[index] ^= UInt8(1) << UInt8.random(in: 0...7, using: &generator)
            }
        }
        return bytes
    }

    @Test(
        "a sample mosquitto.db is imported with its retained messages, sessions and messages in flight",
        arguments: sampleVersions
    )
    func readsSample(version: String) throws {
        let content: MosquittoContent = try self.content(of: self.sample(version))
        let batch: ImportBatch = try self.roundTrip(content)
        #expect(content.hasUserNames == (version != "1.6.8"))

        let topics: [String] = batch.retained.map { $0.message.topic }.sorted()
        let expectedTopics: [String] = ["binary", "expiring", "größe"].map { "\(version)/retained/\($0)" }
        #expect(topics == expectedTopics)
        #expect(batch.sessions.count == 5)

        let sessions: [String: ImportedSession] = Dictionary(
            uniqueKeysWithValues: batch.sessions.map { ($0.clientID, $0) }
        )
        let queue: ImportedSession = try #require(sessions["\(version)-queue"])
        let userName: String? = content.hasUserNames ? "alice" : nil
        let payloadSizes: [Int] = queue.deliveries.map { $0.message.payload.readableBytes }
        let identifiers: Set<UInt32> = Set(queue.deliveries.map { $0.subscriptionIdentifier })
        #expect(queue.userName == userName)
        #expect(queue.expirySeconds == 2_000_000_000)
        #expect(payloadSizes == [4, 3, 0, 4, 13])
        #expect(identifiers == [268_435_455])

        let flight: ImportedSession = try #require(sessions["\(version)-flight"])
        let states: [ImportedSession.Delivery.State] = flight.deliveries.map { $0.state }
        let packetIDs: [UInt16] = flight.deliveries.map { $0.packetID }
        #expect(states == [.received, .inFlight, .inFlight])
        #expect(packetIDs == [1, 2, 3])

        let sender: ImportedSession = try #require(sessions["\(version)-sender"])
        #expect(sender.receivedPacketIDs == [77])
    }

    @Test("importing a mosquitto.db omits expired messages and sessions", arguments: sampleVersions)
    func skipsExpired(version: String) throws {
        let batch: ImportBatch = try self.batch(of: self.sample(version), now: Self.now + 3_000_000_000)
        let clients: [String] = batch.sessions.map { $0.clientID }.sorted()
        let expected: [String] = ["flight", "mqtt3", "options", "sender"].map { "\(version)-\($0)" }
        #expect(batch.retained.count == 2)
        #expect(clients == expected)
    }

    @Test(
        "a mosquitto.db with big-endian times is imported like one with little-endian times",
        arguments: sampleVersions
    )
    func readsBigEndianTimes(version: String) throws {
        let original: [UInt8] = try self.sample(version)
        var swapped: [UInt8] = try self.editing(original, type: Self.messageChunk) { $0[8..<16].reverse() }
        swapped = try self.editing(swapped, type: Self.clientChunk) { $0[0..<8].reverse() }
        let (actual, expected): (ImportBatch, ImportBatch) = (try self.batch(of: swapped), try self.batch(of: original))
        #expect(swapped != original)
        #expect(actual == expected)
    }

    @Test(
        "a mosquitto.db from i386, whose client chunks have no padding, is imported like any other",
        arguments: ["1.6.15", "2.1.2"]
    )
    func readsUnpaddedClients(version: String) throws {
        let original: [UInt8] = try self.sample(version)
        let packed: [UInt8] = try self.editing(original, type: Self.clientChunk) { $0.removeSubrange(20..<24) }
        let (actual, expected): (ImportBatch, ImportBatch) = (try self.batch(of: packed), try self.batch(of: original))
        #expect(packed.count < original.count)
        #expect(actual == expected)
    }

    /// mosquitto 1.6.15 and 2.0.11 write the previous user name with a byte-swapped length, so the record also contains
    /// part of their heap.
    @Test("leftover bytes after the client ID in a mosquitto.db client record are not imported as a user name")
    func ignoresStaleUserName() throws {
        let original: [UInt8] = try self.sample("1.6.15")
        let clients: [Chunk] = try self.chunks(of: original).filter { $0.type == Self.clientChunk }
        var body: [UInt8] = Array(clients[clients.count - 1].body.prefix(24))
        body.replaceSubrange(14..<16, with: [0, 5] as [UInt8])
        body.swapAt(18, 19)
        body += Array("stalealice\0".utf8)
        body += [UInt8](repeating: 0xFF, count: 0x0500 - 6)
        var buffer = ByteBuffer(bytes: original)
        buffer.writeInteger(Self.clientChunk)
        buffer.writeInteger(UInt32(body.count))
        buffer.writeBytes(body)
        let client = try #require(MosquittoDatabase(buffer).clients.last)
        #expect(client.id == "stale")
        #expect(client.userName == nil)
    }

    /// The format has no end marker, so a file that ends between two chunks is valid.
    @Test("a mosquitto.db that ends within a chunk is refused", arguments: sampleVersions)
    func refusesTruncation(version: String) throws {
        let file: [UInt8] = try self.sample(version)
        var chunkEnds: [Int] = []
        for chunk in try self.chunks(of: file) {
            chunkEnds.append((chunkEnds.last ?? Self.headerBytes) + 8 + chunk.body.count)
        }
        var accepted: [Int] = []
        for length in 0...file.count {
            guard let content: MosquittoContent = try? self.content(of: Array(file.prefix(length))) else { continue }
            _ = try self.roundTrip(content)
            accepted.append(length)
        }
        #expect(accepted == chunkEnds)
    }

    /// An invalid import would make the node refuse a batch after it has already imported the earlier ones.
    @Test(
        "a randomly mutated mosquitto.db is either refused or yields a valid import",
        arguments: sampleVersions + ["old/1.5.8"]
    )
    func fuzzesDatabase(version: String) throws {
        let original: [UInt8] = try self.sample(version)
        var generator = SplitMix64(seed: 1)
        var accepted: Int = 0
        for round in 0..<1_500 {
            let file: [UInt8] = self.mutated(original, using: &generator)
            guard let content: MosquittoContent = try? self.content(of: file) else { continue }
            accepted += 1
            do {
                _ = try self.roundTrip(content)
            } catch {
                throw FuzzFailure("round \(round): \(error); input: \(Data(file).base64EncodedString())")
            }
        }
        #expect(accepted > 100 && accepted < 1_400)
    }

    @Test("a corrupt import batch is either refused or decodes to a batch that can be encoded and decoded unchanged")
    func fuzzesBatch() throws {
        let valid: ImportBatch = try self.batch(of: self.sample("2.1.2"))
        let original: [UInt8] = Array(try self.encode(valid.retained, valid.sessions).readableBytesView)
        var generator = SplitMix64(seed: 2)
        var inputs: [[UInt8]] = original.indices.map { Array(original.prefix($0)) }
        for _ in 0..<3_000 { inputs.append(self.mutated(original, using: &generator)) }
        var accepted: Int = 0
        for input in inputs {
            guard let batch: ImportBatch = try? ImportBatch(decoding: ByteBuffer(bytes: input)) else { continue }
            accepted += 1
            let again: ImportBatch? = try? ImportBatch(decoding: self.encode(batch.retained, batch.sessions))
            guard again == batch else {
                throw FuzzFailure("the batch changes when it is encoded; input: \(Data(input).base64EncodedString())")
            }
        }
        #expect(accepted > 100 && accepted < inputs.count)
    }
}
