import Logging
import Protocol
import Support

extension Delivery {
    /// Why a QoS 1 or 2 message cannot be accepted now. Asking before delivery keeps retries from causing duplicates.
    enum Refusal {
        case diskFull
        case queueFull
    }

    @inline(__always)
    func refusal(of message: MessageView) -> Refusal? {
        if self.lacksDiskSpace(for: message) { return .diskFull }
        return self.pressure.hasFullQueue ? self.queueRefusal(of: message) : nil
    }

    @inline(never)
    private func queueRefusal(of message: MessageView) -> Refusal? {
        guard
            self.pressure.has(.full, for: message)
                || self.pressure.has(.fullOfflineMember, for: message) && self.matchesOfflineGroup(message)
        else { return nil }
        self.shard.note(.queueRejected, ["topic": "\(String(decoding: message.topic, as: UTF8.self).logged)"])
        return .queueFull
    }

    @inline(never)
    private func matchesOfflineGroup(_ message: MessageView) -> Bool {
        self.shard.enterTable()
        self.reader.match(topic: message.topic, into: &self.matches)
        for index in 0..<self.matches.runCount {
            for route in self.matches[index] where route.subscriber.isGroup {
                let members: ShareMembers = self.reader.members(ofGroup: route.subscriber.slot)
                if members.present.isEmpty, members.peers.allSatisfy({ $0.online == 0 }) { return true }
            }
        }
        return false
    }
}

extension Connection {
    /// MQTT 3 has no negative acknowledgement, so its clients get no response and retransmit when they reconnect.
    func refuse(_ packet: PublishedPacket, because refusal: Delivery.Refusal) {
        guard self.version == .v5 else { return }
        self.refuse(packet, .quotaExceeded, refusal == .diskFull ? Self.storageFails : "a subscriber's queue is full")
    }
}
