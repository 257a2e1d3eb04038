/// The outer layers of packets and streams: the label of the cluster and the encryption, as in memberlist's label.go
/// and security.go.
struct Sealing: Sendable, Equatable {
    /// The length of a label is sent as one byte.
    static let labelBytesMax = 255
    /// The type byte of an encrypted stream and the length of what follows.
    static let frameHeaderBytes = 5

    /// The prefix of all sent and received traffic; empty for none. It only separates clusters and is not secret.
    let label: [UInt8]
    /// nil for plaintext. A node with keys refuses plaintext, and a node without keys refuses encrypted traffic.
    var ring: KeyRing?

    init(label: [UInt8] = [], ring: KeyRing? = nil) {
        precondition(label.count <= Self.labelBytesMax, "a label has at most \(Self.labelBytesMax) bytes")
        self.label = label
        self.ring = ring
    }

    private var prefix: [UInt8] {
        self.label.isEmpty ? [] : [MessageType.hasLabel.rawValue, UInt8(self.label.count)] + self.label
    }

    // MARK: Packets

    /// The number of bytes that the label and encryption add to a packet.
    var packetOverhead: Int { self.prefix.count + (self.ring == nil ? 0 : KeyRing.overhead) }

    func seal(packet: [UInt8], using generator: inout some RandomNumberGenerator) -> [UInt8] {
        guard let ring = self.ring else { return self.label.isEmpty ? packet : self.prefix + packet }
        return self.prefix + ring.seal(packet, additional: self.label, nonce: Self.nonce(using: &generator))
    }

    /// Removes the label and the encryption.
    func open(packet: [UInt8]) throws(WireError) -> [UInt8] {
        var content = packet[...]
        if self.label.isEmpty {
            guard packet.first != MessageType.hasLabel.rawValue else { throw .labelled }
        } else {
            guard packet.starts(with: self.prefix) else { throw .wrongLabel }
            content = content.dropFirst(self.prefix.count)
        }
        guard let ring = self.ring else {
            if Self.looksSealed(content) { throw .encrypted }
            return self.label.isEmpty ? packet : Array(content)
        }
        if let opened = ring.open(content, additional: self.label) { return opened }
        throw Self.looksSealed(content) ? .wrongKey : .notEncrypted
    }

    /// The nonce of a sealed packet, by which duplicates are recognised; nil without keys, or if the packet is too
    /// short.
    func nonce(ofPacket packet: [UInt8]) -> ArraySlice<UInt8>? {
        let start = self.prefix.count + 1
        guard self.ring != nil, packet.count >= start + KeyRing.nonceBytes else { return nil }
        return packet[start..<(start + KeyRing.nonceBytes)]
    }

    /// Whether a packet is probably encrypted. Its first byte is ambiguous, because the encryption versions, 0 and 1,
    /// are also the types of a ping and an indirect ping. Those types are followed by a map, so the second byte
    /// decides. The result only selects the error; the packet is dropped anyway.
    private static func looksSealed(_ packet: ArraySlice<UInt8>) -> Bool {
        guard packet.count >= KeyRing.overhead, packet[packet.startIndex] <= 1 else { return false }
        let second = packet[packet.startIndex + 1]
        return second & 0xf0 != 0x80 && second != 0xde
    }

    // MARK: Streams

    /// Seals all that one side of a stream writes. Only the side that opened it sends the label, but the label is
    /// authenticated in both directions.
    func seal(stream: [UInt8], isResponse: Bool, using generator: inout some RandomNumberGenerator) -> [UInt8] {
        let prefix = isResponse ? [] : self.prefix
        guard let ring = self.ring else { return prefix.isEmpty ? stream : prefix + stream }
        let length = UInt32(stream.count + KeyRing.overhead)
        let header =
            [MessageType.encrypt.rawValue] + stride(from: 24, through: 0, by: -8).map { UInt8(length >> $0 & 0xff) }
        let nonce = Self.nonce(using: &generator)
        return prefix + header + ring.seal(stream, additional: header + self.label, nonce: nonce)
    }

    /// Opens what follows the header of an encrypted stream.
    func open(frame: ArraySlice<UInt8>, header: [UInt8]) throws(WireError) -> [UInt8] {
        guard let ring = self.ring else { throw .encrypted }
        guard let opened = ring.open(frame, additional: header + self.label) else { throw .wrongKey }
        return opened
    }

    private static func nonce(using generator: inout some RandomNumberGenerator) -> [UInt8] {
        // Each draw from the system's generator is a system call, so two draws supply all the bytes.
        let bits = UInt128(generator.next() as UInt64) << 64 | UInt128(generator.next() as UInt64)
        return (0..<KeyRing.nonceBytes).map { UInt8(truncatingIfNeeded: bits >> (8 * $0)) }
    }
}
