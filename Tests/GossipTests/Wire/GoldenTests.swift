import Testing

@testable import Gossip

@Suite("Captured packets")
struct GoldenTests {
    @Test("all 64 captured gossip packets are loaded, and each is plain, encrypted or labelled")
    func captureCount() {
        #expect(GoldenPacket.all.count == 64)
        #expect(GoldenPacket.plain.count + GoldenPacket.encrypted.count + GoldenPacket.labelled.count == 64)
    }

    @Test("each captured gossip datagram decodes to its expected messages", arguments: GoldenPacket.datagrams)
    func datagram(packet: GoldenPacket) throws {
        let decoded = try PacketCodec.decode(packet.bytes)
        #expect(decoded.messages.map(\.canonical) == packet.expected)
        #expect(decoded.malformedParts == 0)
    }

    @Test(
        "each captured gossip stream decodes to its expected messages, whether it arrives at once or byte by byte",
        arguments: GoldenPacket.streams
    )
    func stream(packet: GoldenPacket) throws {
        var whole = StreamDecoder()
        #expect(try whole.receive(packet.bytes).map { [$0.canonical] } == packet.expected)

        var split = StreamDecoder()
        var messages: [GossipMessage] = []
        for byte in packet.bytes {
            if let message = try split.receive([byte]) { messages.append(message) }
        }
        #expect(messages.map(\.canonical) == packet.expected)
    }

    @Test(
        "decoding and encoding a captured gossip datagram reproduces its bytes",
        arguments: GoldenPacket.datagrams.filter { !$0.isCompressed }
    )
    func encodeDatagram(packet: GoldenPacket) throws {
        let messages = try PacketCodec.decode(packet.bytes).messages
        let encoded = PacketCodec.encode(messages.map { $0.encoded() }, withCRC: packet.bytes[0] == 12)
        #expect(encoded.hex == packet.bytes.hex)
    }

    @Test(
        "decoding and encoding a captured push/pull, ping, ack or error stream reproduces its bytes",
        arguments: GoldenPacket.streams.filter { $0.bytes[0] != 8 }
    )
    func encodeStream(packet: GoldenPacket) throws {
        // Dunlin never sends a user message over a stream, so there is nothing to compare.
        guard packet.innerHex.first?.hasPrefix("08") != true else { return }
        var decoder = StreamDecoder()
        let message = try #require(try decoder.receive(packet.bytes))
        #expect(message.encoded().hex == packet.innerHex.first ?? packet.bytes.hex)
    }

    // MARK: Encrypted and labelled packets

    @Test(
        "each captured encrypted or labelled datagram decodes to its expected messages",
        arguments: GoldenPacket.sealedDatagrams
    )
    func sealedDatagram(packet: GoldenPacket) throws {
        let opened = try packet.sealing.open(packet: packet.bytes)
        if let plain = packet.plainHex { #expect(opened.hex == plain) }
        let decoded = try PacketCodec.decode(opened)
        #expect(decoded.messages.map(\.canonical) == packet.expected)
        #expect(decoded.malformedParts == 0)
    }

    @Test(
        "each captured encrypted or labelled stream decodes correctly, whether it arrives at once or byte by byte",
        arguments: GoldenPacket.sealedStreams
    )
    func sealedStream(packet: GoldenPacket) throws {
        var whole = StreamDecoder(sealing: packet.sealing, isResponse: packet.isResponse)
        #expect(try whole.receive(packet.bytes).map { [$0.canonical] } == packet.expected)

        var split = StreamDecoder(sealing: packet.sealing, isResponse: packet.isResponse)
        var messages: [GossipMessage] = []
        for byte in packet.bytes {
            if let message = try split.receive([byte]) { messages.append(message) }
        }
        #expect(messages.map(\.canonical) == packet.expected)
    }

    @Test(
        "encrypting and labelling the content of a captured gossip packet reproduces the captured bytes",
        arguments: (GoldenPacket.sealedDatagrams + GoldenPacket.sealedStreams).filter { !$0.id.hasPrefix("enc0") }
    )
    func seal(packet: GoldenPacket) throws {
        // A capture that is labelled but not encrypted lists no content. Its content is what follows the label.
        let prefix = packet.isLabelled ? packet.sealing.label.count + 2 : 0
        let content = packet.plainHex.map { [UInt8](hex: $0) } ?? Array(packet.bytes.dropFirst(prefix))
        var nonce = FixedBytes(packet.nonce)
        let sealed =
            packet.isStream
            ? packet.sealing.seal(stream: content, isResponse: packet.isResponse, using: &nonce)
            : packet.sealing.seal(packet: content, using: &nonce)
        #expect(sealed.hex == packet.bytes.hex)
    }

    @Test(
        "a node without a key or label refuses an encrypted or labelled packet with a specific error",
        arguments: GoldenPacket.wrapped
    )
    func refused(packet: GoldenPacket) {
        // The response to a labelled stream has no label of its own, so it is refused as encrypted.
        let expected: WireError = packet.isLabelled ? .labelled : .encrypted
        if packet.isStream {
            #expect(throws: expected) {
                var decoder = StreamDecoder()
                _ = try decoder.receive(packet.bytes)
            }
        } else {
            #expect(throws: expected) { try Sealing().open(packet: packet.bytes) }
        }
    }
}

/// A generator that yields a captured nonce as two words of a little-endian number, the high word first.
struct FixedBytes: RandomNumberGenerator {
    private var bits: UInt128

    init(_ bytes: [UInt8]) { self.bits = bytes.reversed().reduce(0) { $0 << 8 | UInt128($1) } }

    mutating func next() -> UInt64 {
        defer { self.bits <<= 64 }
        return UInt64(self.bits >> 64)
    }
}
