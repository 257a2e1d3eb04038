internal import Logging
internal import NIOCore
import Support

/// Adds the label and encryption to outgoing traffic, and removes them from incoming traffic.
extension GossipShell {
    func setKeyRing(_ ring: KeyRing) {
        guard self.sealing.ring != ring else { return }
        self.sealing.ring = ring
        self.logger.notice("gossip: cluster keys changed", metadata: ["keys": "\(ring.keys.count)"])
    }

    func seal(packet: [UInt8]) -> [UInt8] {
        let sealed = self.sealing.seal(packet: packet, using: &self.generator)
        self.counted.bytesSent += sealed.count - packet.count
        return sealed
    }

    func seal(stream: [UInt8], isResponse: Bool) -> [UInt8] {
        let content = self.configuration.compresses ? PacketCodec.compressed(stream) : stream
        return self.sealing.seal(stream: content, isResponse: isResponse, using: &self.generator)
    }

    /// - Returns: the packet's content, or nil if the packet was dropped and counted.
    func open(packet: [UInt8], from source: NodeAddress) -> [UInt8]? {
        do throws(WireError) {
            let nonce = self.sealing.nonce(ofPacket: packet)
            if let nonce, self.nonces.contains(nonce) { throw WireError.replayed }
            let opened = try self.sealing.open(packet: packet)
            // Only nonces of successfully decrypted packets are recorded, so that unauthenticated senders cannot fill
            // the window.
            if let nonce { self.nonces.insert(nonce) }
            self.counted.bytesReceived += packet.count - opened.count
            return opened
        } catch {
            self.counted.packetsReceived += 1
            self.counted.bytesReceived += packet.count
            if error.isKeyMismatch { self.keyMismatches.onMismatchedRequest() }
            self.count(error, from: "\(source)")
            return nil
        }
    }

    func malformedStream(_ error: WireError, from remote: SocketAddress?) {
        self.count(error, from: remote?.plainDescription ?? "")
    }

    private func count(_ error: WireError, from source: String) {
        switch error {
        case .notEncrypted: self.counted.plaintextDropped += 1
        case .encrypted, .wrongKey: self.counted.undecryptable += 1
        case .labelled, .wrongLabel: self.counted.wronglyLabelled += 1
        case .replayed:
            // The network can also duplicate packets, so this is not logged.
            self.counted.replayed += 1
            return
        case .limitExceeded: self.counted.oversized += 1
        default:
            self.counted.malformed += 1
            self.logger.debug(
                "gossip: dropped a malformed message",
                metadata: ["error": "\(error.reason)", "source": "\(source)"]
            )
            return
        }
        self.logDropped(error, from: source)
    }
}

extension WireError {
    /// The reason, as a message for the operator.
    var reason: String {
        switch self {
        case .encrypted: "it is encrypted, but this node has no cluster key"
        case .notEncrypted: "it is not encrypted, but this node has a cluster key"
        case .wrongKey: "it is encrypted with an unknown key or was modified in transit"
        case .labelled: "it has a gossip label, but this node has none"
        case .wrongLabel: "its gossip label does not match this node's"
        case .limitExceeded(.nestingDepth): "it is nested too deeply"
        case .limitExceeded(.mapEntries): "it has too many map entries"
        case .limitExceeded(.arrayElements): "it has too many array elements"
        case .limitExceeded(.decompressedBytes): "it is too large after decompression"
        case .limitExceeded(.messagesInPacket): "it has too many parts"
        case .limitExceeded(.nodesInStream): "it lists too many nodes"
        case .limitExceeded(.streamBytes): "it is too large"
        case .truncated: "it is truncated"
        case .unexpectedFormat(_, let offset): "it has an unexpected MessagePack type at byte \(offset)"
        case .outOfRange(let offset): "it has an out-of-range number at byte \(offset)"
        case .unknownMessageType(let number): "it has the unknown message type \(number)"
        case .checksumMismatch: "its checksum does not match"
        case .badCompression: "it cannot be decompressed"
        case .replayed: "it was already received"
        }
    }

    /// The error response for the peer that opened the stream, in memberlist's familiar wording; nil if none is sent.
    var response: GossipMessage? {
        switch self {
        case .encrypted: .error("Remote state is encrypted and encryption is not configured")
        case .notEncrypted: .error("Encryption is configured but remote state is not encrypted")
        case .wrongKey: .error("No installed keys could decrypt the message")
        default: nil
        }
    }
}
