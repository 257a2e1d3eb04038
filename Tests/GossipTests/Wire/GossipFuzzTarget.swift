import NIOCore
import TestSupport
import Testing

@testable import Gossip

/// An input is one byte of flags, followed by a datagram or a stream. Decoded messages also go to a `GossipCore`, which
/// parses the Serf messages inside them.
@Suite("Fuzz target for gossip packets")
struct GossipFuzzTarget: FuzzTarget {
    private static let streamFlag: UInt8 = 1
    private static let sealedFlag: UInt8 = 2
    private static let sealed = Sealing(label: Array("fuzz".utf8), ring: GoldenPacket.encrypted.first?.sealing.ring)
    private static let source = NodeAddress(bytes: [10, 77, 0, 1], port: 7_946)!

    @Test("the gossip packet fuzz target passes on its seeds and regression inputs")
    func corpus() throws { try Self.checkCorpus() }

    @Test("a gossip stream whose compressed or encrypted content is empty fails instead of waiting for more input")
    func emptyLayer() {
        var generator = SplitMix64(seed: 1)
        let compressed: [UInt8] = [9, 0x81, 0xA3, 0x42, 0x75, 0x66, 0xA2, 1, 1]
        let encrypted = Self.sealed.seal(stream: [], isResponse: false, using: &generator)
        #expect(throws: WireError.self) { try Self.decode([compressed[...]], Sealing()) }
        #expect(throws: WireError.self) { try Self.decode([encrypted[...]], Self.sealed) }
    }

    static func seeds() throws -> [[UInt8]] {
        var generator = SplitMix64(seed: 1)
        var seeds: [[UInt8]] = []
        func add(_ flags: UInt8, _ bytes: [UInt8]) { seeds.append([flags] + bytes) }
        for packet in GoldenPacket.datagrams {
            add(0, packet.bytes)
            add(Self.sealedFlag, Self.sealed.seal(packet: packet.bytes, using: &generator))
            // Few mutations survive a checksum or compression, so the messages are also added without them.
            let parts = try PacketCodec.decode(packet.bytes).messages.map { $0.encoded() }
            for compresses in [false, true] {
                add(0, PacketCodec.encode(parts, withCRC: false, compresses: compresses))
            }
        }
        for packet in GoldenPacket.streams {
            add(Self.streamFlag, packet.bytes)
            add(
                Self.streamFlag | Self.sealedFlag,
                Self.sealed.seal(stream: packet.bytes, isResponse: false, using: &generator)
            )
        }
        return seeds
    }

    static func run(_ input: [UInt8]) throws -> Bool {
        guard let flags = input.first else { return false }
        let sealing = flags & Self.sealedFlag == 0 ? Sealing() : Self.sealed
        let bytes = Array(input.dropFirst())
        return try flags & Self.streamFlag == 0 ? Self.run(datagram: bytes, sealing) : Self.run(stream: bytes, sealing)
    }

    private static func run(datagram: [UInt8], _ sealing: Sealing) throws -> Bool {
        guard let bytes = try? sealing.open(packet: datagram),
            let packet = try? PacketCodec.decode(bytes, limits: Self.reduced(.packet))
        else { return false }
        for message in packet.messages {
            try Self.require(
                PacketCodec.decode(message.encoded()).messages == [message],
                "a round trip changes \(message)"
            )
        }
        Self.withCore { core, now in _ = core.onPacket(bytes, from: Self.source, now: now) }
        return true
    }

    private static func run(stream: [UInt8], _ sealing: Sealing) throws -> Bool {
        let message = try? Self.decode([stream[...]], sealing)
        let split = try? Self.decode([stream[..<(stream.count / 2)], stream[(stream.count / 2)...]], sealing)
        try Self.require(split == message, "splitting the stream changes the message")
        guard let message else { return false }
        Self.withCore { core, now in _ = core.onStreamMessage(message, from: Self.source, now: now) }
        return true
    }

    private static func decode(_ pieces: [ArraySlice<UInt8>], _ sealing: Sealing) throws -> GossipMessage? {
        var decoder = StreamDecoder(limits: Self.reduced(.stream), sealing: sealing)
        for piece in pieces {
            if let message = try decoder.receive(piece) { return message }
        }
        return nil
    }

    /// Keeps the fuzzer from spending its time on decompressing long runs.
    private static func reduced(_ limits: WireLimits) -> WireLimits {
        var limits = limits
        limits.decompressedBytes = 16_384
        return limits
    }

    /// Each input gets a new core, so that a failure can be replayed from that input alone.
    private static func withCore(_ body: (inout GossipCore, NIODeadline) -> Void) {
        let address = NodeAddress(bytes: [10, 77, 0, 9], port: 7_946)!
        let now = NIODeadline.uptimeNanoseconds(1)
        var core = GossipCore(
            .init(name: "p4", address: address, bootEpoch: 1, incarnation: 9, randomSeed: 1),
            now: now
        )
        body(&core, now)
        _ = core.onTimer(now: now + .seconds(1))
    }
}
