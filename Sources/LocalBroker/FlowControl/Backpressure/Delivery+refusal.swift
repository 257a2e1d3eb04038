import Logging
import Protocol
import Support
import Synchronization

extension Delivery {
    /// Why a QoS 1 or 2 message cannot be accepted now. It is checked before delivery, so that retries cause no
    /// duplicates.
    enum Refusal {
        /// The disk is full or failing.
        case storage
        /// No replica is in sync, and the operator has chosen to reject messages in that case.
        case noReplica
        /// The publisher has just resumed its session, and the replica could not yet recognize a retransmission.
        case unreplicatedSession
        case queueFull
        /// An MQTT 3 client has retransmitted a retained message for a new topic, which still does not fit.
        case retainedFull
    }

    @inline(__always)
    func refusal(of message: MessageView) -> Refusal? {
        if self.lacksDiskSpace(for: message) { return .storage }
        return self.pressure.hasFullQueue ? self.queueRefusal(of: message) : nil
    }

    @inline(never)
    func queueRefusal(of message: MessageView) -> Refusal? {
        guard
            self.pressure.has(.full, for: message)
                || self.pressure.has(.fullOfflineMember, for: message) && self.matchesOfflineGroup(message)
        else { return nil }
        return .queueFull
    }

    /// The reason why writes currently fail; nil if they succeed.
    var writeRefusal: Refusal? {
        if self.shared.storageFault.lacksReplica.load(ordering: .relaxed) { return .noReplica }
        return self.shared.storage?.hasFailedWrite == true ? .storage : nil
    }

    /// Counts and logs a refusal, or asks for the room that is lacking. Call it once per message.
    func note(_ refusal: Refusal, of message: MessageView) {
        if refusal == .storage, self.shared.storage?.space?.isFull == true {
            self.shared.abandoned.request(bytes: message.payload.count, now: self.shard.nowMilliseconds)
        }
        if refusal == .retainedFull { self.shard.note(.retained) }
        guard refusal == .queueFull else { return }
        self.shard.note(.queueRejected, ["topic": "\(String(decoding: message.topic, as: UTF8.self).logged)"])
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
