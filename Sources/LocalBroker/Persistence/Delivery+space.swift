import Protocol

extension Delivery {
    /// Whether a QoS 1 or 2 message must be refused because it would be stored and the disk has no space for it.
    @inline(__always)
    func lacksDiskSpace(for message: MessageView) -> Bool {
        guard let space = self.shared.storage?.space else { return false }
        let bytes: Int = SpaceEstimate.row(message.topic.count + message.properties.count + message.payload.count)
        guard !space.fits(bytes: bytes), self.needsDiskSpace(message) else { return false }
        space.onRefused(bytes: bytes)
        return true
    }

    @inline(never)
    func needsDiskSpace(_ message: MessageView) -> Bool {
        // Deleting a retained message frees space.
        if message.retain { return !message.payload.isEmpty }
        self.shard.enterTable()
        self.reader.match(topic: message.topic, into: &self.matches)
        let isStored: (Route) -> Bool = { route in
            guard route.subscriber.isPeer else { return route.options.isStored && route.options.qos > 0 }
            return route.options.isPersistent && self.shared.outboxPeers.contains(route.subscriber.slot)
        }
        for index in 0..<self.matches.runCount {
            for route in self.matches[index] {
                if route.subscriber.isGroup {
                    let members = self.reader.members(ofGroup: route.subscriber.slot)
                    let candidates = members.present.isEmpty ? members.offline : members.present
                    if candidates.contains(where: isStored) { return true }
                    if candidates.isEmpty, !members.peers.isEmpty, members.peers.allSatisfy(isStored) { return true }
                } else if isStored(route) {
                    return true
                }
            }
        }
        return false
    }
}
