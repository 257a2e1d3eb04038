import NIOCore
import Protocol
import Testing

/// Uses only public declarations, as an application does.
@Suite("The public packet codec")
struct PublicCodecTests {
    private static let publish = Packet.publish(
        Publish(topic: "a/b", payload: ByteBuffer(string: "on"), qos: .atLeastOnce, packetID: 7)
    )
    private static let publishBytes: [UInt8] = [0x32, 10, 0, 3, 0x61, 0x2F, 0x62, 0, 7, 0, 0x6F, 0x6E]

    private static func clientPackets(_ version: ProtocolVersion) -> [Packet] {
        [
            .connect(Connect(version: version, clientIdentifier: "c", will: Will(topic: "w", payload: [1]))),
            .subscribe(Subscribe(packetID: 1, subscriptions: ["a/#"])),
            Self.publish,
            .publish(Publish(topic: "long", payload: ByteBuffer(repeating: 0x55, count: 200))),
            .ack(Ack(.pubRel, packetID: 2)),
            .unsubscribe(Unsubscribe(packetID: 3, filters: ["a/#"])),
            .pingReq,
            .disconnect(Disconnect()),
        ]
    }

    private static func decode(
        _ buffer: inout ByteBuffer,
        _ version: ProtocolVersion = .v5,
        from sender: Sender = .client,
        limit: Int = 1024
    ) throws(ProtocolError) -> Packet? {
        try Packet.decode(from: &buffer, version: version, sender: sender, maximumPacketSize: limit)
    }

    /// Returns the error from decoding `input`, and checks that the failure leaves the buffer unchanged.
    private static func decodingError(_ input: [UInt8], limit: Int = 1024) -> ProtocolError? {
        var buffer = ByteBuffer(bytes: input)
        let error = #expect(throws: ProtocolError.self) { try Self.decode(&buffer, limit: limit) }
        #expect(Array(buffer: buffer) == input)
        return error
    }

    /// Returns the error from encoding `packet`, and checks that the failure leaves the buffer unchanged.
    private static func encodingError(_ packet: Packet, limit: Int = .max) -> ProtocolError? {
        var buffer = ByteBuffer(bytes: [1, 2, 3])
        let error = #expect(throws: ProtocolError.self) {
            try packet.encode(into: &buffer, version: .v5, maximumPacketSize: limit)
        }
        #expect(Array(buffer: buffer) == [1, 2, 3])
        return error
    }

    @Test("the public codec encodes a PUBLISH to the expected bytes and decodes it back")
    func knownBytes() throws {
        var buffer = ByteBuffer()
        try Self.publish.encode(into: &buffer, version: .v5)
        #expect(Array(buffer: buffer) == Self.publishBytes)
        #expect(try Self.decode(&buffer) == Self.publish)
        #expect(try Self.decode(&buffer) == nil)
    }

    @Test(
        "a stream of MQTT packets decodes to the same packets whatever the size of the chunks in which it arrives",
        arguments: ProtocolVersion.allCases,
        [1, 2, 7, 1000]
    )
    func stream(_ version: ProtocolVersion, _ chunkSize: Int) throws {
        var sent = ByteBuffer()
        for packet in Self.clientPackets(version) { try packet.encode(into: &sent, version: version) }
        var received = ByteBuffer()
        var packets: [Packet] = []
        while sent.readableBytes > 0, let chunk = sent.readSlice(length: min(chunkSize, sent.readableBytes)) {
            received.writeImmutableBuffer(chunk)
            while let packet = try Self.decode(&received, version) { packets.append(packet) }
        }
        #expect(packets == Self.clientPackets(version))
        #expect(received.readableBytes == 0)
    }

    @Test(
        "a CONNECT is encoded and decoded in its own MQTT version, even if the caller passes another version",
        arguments: ProtocolVersion.allCases,
        ProtocolVersion.allCases
    )
    func connectVersion(_ stated: ProtocolVersion, _ assumed: ProtocolVersion) throws {
        let connect = Packet.connect(Connect(version: stated, clientIdentifier: "c"))
        var buffer = ByteBuffer()
        try connect.encode(into: &buffer, version: assumed)
        #expect(try Self.decode(&buffer, assumed) == connect)
    }

    @Test("decoding PINGRESP is a protocol error if a client sent it, but not if a server did")
    func direction() throws {
        #expect(Self.decodingError([0xD0, 0])?.reason == .protocolError)
        var buffer = ByteBuffer(bytes: [0xD0, 0])
        #expect(try Self.decode(&buffer, from: .server) == .pingResp)
    }

    @Test("the error for a malformed packet names the violated MQTT requirement")
    func malformed() throws {
        let error = try #require(Self.decodingError([0x36, 3, 0, 1, 0x61]))
        #expect(error.reason == .malformedPacket)
        #expect(error.requirement == "MQTT-3.3.1-4")
        #expect(error.description.hasPrefix("\(error.message) [MQTT-3.3.1-4]"))
    }

    @Test("a packet of exactly the maximum size is accepted")
    func exactLimit() throws {
        var buffer = ByteBuffer(bytes: [0xC0, 0])
        try Self.publish.encode(into: &buffer, version: .v5, maximumPacketSize: 12)
        #expect(try Self.decode(&buffer, limit: 2) == .pingReq)
        #expect(try Self.decode(&buffer, limit: 12) == Self.publish)
    }

    @Test(
        "the encoder refuses a packet above the maximum size, and the decoder refuses it before its body arrives",
        arguments: [11, 0, -1, Int.min]
    )
    func overLimit(_ limit: Int) {
        #expect(Self.decodingError(Array(Self.publishBytes.prefix(2)), limit: limit)?.reason == .packetTooLarge)
        #expect(Self.encodingError(Self.publish, limit: limit)?.reason == .packetTooLarge)
    }

    @Test("the encoder counts both bytes of a two-byte Remaining Length field towards the maximum packet size")
    func lengthBytes() throws {
        let packet = Packet.publish(Publish(topic: "a", payload: ByteBuffer(repeating: 0, count: 124)))
        #expect(Self.encodingError(packet, limit: 130)?.reason == .packetTooLarge)
        var buffer = ByteBuffer()
        try packet.encode(into: &buffer, version: .v5, maximumPacketSize: 131)
        #expect(buffer.readableBytes == 131)
    }

    @Test("encoding an invalid packet throws an error with the matching reason code")
    func unencodable() {
        let wildcard = Publish(topic: "a/#", payload: ByteBuffer())
        #expect(Self.encodingError(.publish(wildcard))?.reason == .topicNameInvalid)
        var subscribe = Subscribe(packetID: 1, subscriptions: ["a"])
        subscribe.properties.subscriptionIdentifiers = [.max]
        #expect(Self.encodingError(.subscribe(subscribe))?.reason == .malformedPacket)
        let connect = Connect(version: .v5, clientIdentifier: "c", password: Array(repeating: 0, count: 65_536))
        #expect(Self.encodingError(.connect(connect))?.reason == .malformedPacket)
    }

    @Test("encoding a packet with 5 GB of properties fails as too large, without copying them")
    func largerThanABuffer() {
        // The copies share one string, so 5 GB of properties need little memory.
        let text = String(repeating: "x", count: 65_535)
        var disconnect = Disconnect()
        disconnect.properties.userProperties = Array(repeating: UserProperty(text, text), count: 40_000)
        #expect(Self.encodingError(.disconnect(disconnect), limit: 1 << 18)?.reason == .packetTooLarge)
    }

    @Test("encoding a PUBLISH with a 256 MiB payload fails as too large for MQTT, without copying the payload")
    func largerThanMQTTAllows() {
        // The buffer's pages are never touched, so it uses almost no physical memory.
        var payload = ByteBufferAllocator().buffer(capacity: 1 << 28)
        payload.moveWriterIndex(to: 1 << 28)
        #expect(Self.encodingError(.publish(Publish(topic: "a", payload: payload)))?.reason == .packetTooLarge)
    }

    @Test(
        "decoding a corrupt packet advances the buffer's reader index only if a packet is returned",
        arguments: ProtocolVersion.allCases
    )
    func corruption(_ version: ProtocolVersion) throws {
        for packet in Self.clientPackets(version) {
            var valid = ByteBuffer()
            try packet.encode(into: &valid, version: version)
            for index in 0..<min(valid.readableBytes, 32) {
                for byte in [0, 1, 0x7F, 0x80, 0xFF] as [UInt8] {
                    var buffer = valid
                    buffer.setInteger(byte, at: index)
                    let decoded = try? Self.decode(&buffer, version, limit: .max)
                    #expect((decoded == nil) == (buffer.readerIndex == 0))
                }
            }
        }
    }
}
