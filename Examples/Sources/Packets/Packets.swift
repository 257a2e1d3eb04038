import NIOCore
import Protocol

/// Encodes two packets, then decodes them from a stream that arrives one byte at a time.
///
///     swift run Packets
@main struct Packets {
    static func main() throws {
        var sent = ByteBuffer()
        let connect = Connect(version: .v311, clientIdentifier: "press-4")
        let publish = Publish(topic: "plant/press-4", payload: ByteBuffer(string: "on"))
        try Packet.connect(connect).encode(into: &sent, version: .v311)
        try Packet.publish(publish).encode(into: &sent, version: .v311)

        var reader = ClientReader()
        while let chunk: ByteBuffer = sent.readSlice(length: 1) {
            try reader.receive(chunk)
        }
    }
}

/// Decodes the bytes that one client sends.
struct ClientReader {
    private var buffer = ByteBuffer()
    private var version: ProtocolVersion = .v5

    mutating func receive(_ chunk: ByteBuffer) throws(ProtocolError) {
        self.buffer.writeImmutableBuffer(chunk)
        while let packet: Packet = try Packet.decode(
            from: &self.buffer,
            version: self.version,
            sender: .client,
            maximumPacketSize: 1 << 20
        ) {
            switch packet {
            case .connect(let connect): self.version = connect.version
            case .publish(let publish): print(publish.topic, String(buffer: publish.payload))
            default: break
            }
        }
        self.buffer.discardReadBytes()
    }
}
