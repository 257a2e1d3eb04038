import Logging
import NIOCore
import Protocol

/// Keeps responses within the client's Maximum Packet Size, and honors its Request Problem Information.
extension Connection {
    /// Sends a response, without its reason string if that would make the packet too large. If it is still too large,
    /// the connection ends with 0x95, because the client would otherwise wait forever. [MQTT-3.1.2-24]
    func respond(_ packet: Packet) {
        if self.appendIfAccepted({ self.encode(packet, into: &$0) }) { return }
        let bare = packet.withoutReasonString
        if bare != packet, self.appendIfAccepted({ self.encode(bare, into: &$0) }) { return }
        self.onResponseTooLarge()
    }

    /// Sends a response that `body` encodes.
    func respond(_ body: (inout ByteBuffer) -> Void) {
        if !self.appendIfAccepted(body) { self.onResponseTooLarge() }
    }

    private func onResponseTooLarge() {
        self.log(.info, "disconnecting client: a response exceeds the client's maximum packet size")
        self.shard.statistics.droppedTooLarge += 1
        self.disconnect(.packetTooLarge)
    }

    /// Properties with a reason string, if the client wants problem information. [MQTT-3.1.2-29]
    func explained(_ explanation: String?) -> Properties {
        var properties = Properties()
        if self.connect.wantsProblemInformation { properties.reasonString = explanation }
        return properties
    }
}

extension Packet {
    fileprivate var withoutReasonString: Packet {
        switch self {
        case .ack(var packet):
            packet.properties.reasonString = nil
            return .ack(packet)
        case .disconnect(var packet):
            packet.properties.reasonString = nil
            return .disconnect(packet)
        default: return self
        }
    }
}
