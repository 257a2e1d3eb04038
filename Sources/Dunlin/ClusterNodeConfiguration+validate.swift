import Cluster
import DunlinControl
import Gossip
import LocalBroker
import Support

/// Validates the settings before anything is opened.
extension ClusterNodeConfiguration {
    /// - Throws: `ClusterNodeError` for the first setting that is wrong or has no effect.
    func validate() throws(ClusterNodeError) {
        try self.validateNames()
        try self.validateNumbers()
        try self.validateReplay()
        try self.validateClusterSecret()
        try self.validateDirectory()
        _ = try self.bridgePlans()
        if let address = self.virtualAddress, IPv4Address(address) == nil {
            throw Self.wrong("virtualAddress must be an IPv4 address such as 10.0.0.100, but is '\(address.logged)'")
        }
        if self.gossipPort == nil || self.linkPort == nil {
            let port = self.gossipPort == nil ? "gossipPort" : "linkPort"
            if !self.join.isEmpty { throw Self.wrong("join requires clustering; set \(port), or leave join empty") }
            if self.replicaCount > 0 {
                throw Self.wrong("replicas require clustering; set \(port), or set replicas to 0")
            }
        }
        if self.replicaCount > 0, case .custom = self.broker.storage {
            throw Self.wrong(
                "replication does not support custom storage; set replicas to 0"
            )
        }
    }

    package static let replaySecondsRange: ClosedRange<Int> = 1...3_600
    package static let replayBytesRange: ClosedRange<Int> = (64 << 10)...(1 << 30)

    private func validateReplay() throws(ClusterNodeError) {
        if let filter = self.failoverReplayFilters.first(where: { !FailoverReplay.isValid(filter: $0) }) {
            throw Self.wrong(
                "failoverReplayFilters must be topic filters outside $SYS and $share, unlike '\(filter.logged)'"
            )
        }
        guard Self.replaySecondsRange.contains(self.failoverReplay.settingSeconds) else {
            throw Self.wrong("failoverReplay must be from 1 to 3600 seconds")
        }
        guard Self.replayBytesRange.contains(self.failoverReplayBytes) else {
            throw Self.wrong("failoverReplayBytes must be from 64 KiB to 1 GiB")
        }
    }

    private func validateNames() throws(ClusterNodeError) {
        for (setting, text, bytesMax) in [("name", self.name, 128), ("zone", self.zone, 64)] {
            guard let text else { continue }
            let isPlain = text.utf8.allSatisfy { (0x21...0x7e).contains($0) }
            guard !text.isEmpty, text.utf8.count <= bytesMax, isPlain else {
                throw Self.wrong(
                    """
                    invalid \(setting) '\(text.logged)'; expected up to \(bytesMax) printable ASCII characters \
                    without spaces
                    """
                )
            }
        }
        if let label = self.gossipLabel, !(1...255).contains(label.utf8.count) {
            throw Self.wrong("gossipLabel must be 1 to 255 bytes long")
        }
        // A listener's port is gossiped in a tag with the listener's name, so that name must not be a built-in tag.
        let reserved = Self.reservedTags
        for listener in self.broker.listeners where reserved.contains(listener.name) {
            throw Self.wrong("the listener name \(listener.name) is reserved; choose another name")
        }
    }

    private static let reservedTags = Set(
        ["role", "version", "gossip", Member.epochTag, ClusterService.linkTag, ClusterService.drainingTag]
            + ReplicaConfiguration.tagNames + [RestrictionAnnouncer.tag, RetainedRoomExchange.tag]
    )

    private func validateNumbers() throws(ClusterNodeError) {
        let numbers = [
            ("gossipPort", self.gossipPort, 0...65_535), ("linkPort", self.linkPort, 0...65_535),
            ("linkCompression", self.linkCompression, 1...19),
            ("drain, in seconds,", self.drain.settingSeconds, 0...3600),
            ("replicas", self.replicas, 0...3),
        ]
        for case (let setting, let number?, let range) in numbers where !range.contains(number) {
            throw Self.wrong("\(setting) must be between \(range.lowerBound) and \(range.upperBound), but is \(number)")
        }
        let least = GossipConfiguration.packetBytesMin(
            isEncrypted: self.hasClusterKey,
            label: self.gossipLabel ?? ""
        )
        let most = GossipConfiguration.packetBytesLimit
        guard (least...most).contains(self.gossipPacketBytes) else {
            throw Self.wrong(
                """
                gossipPacketBytes must be between \(least) and \(most) with this key and label, but is \
                \(self.gossipPacketBytes)
                """
            )
        }
    }

    private static func wrong(_ text: String) -> ClusterNodeError { ClusterNodeError(.invalidConfiguration, text) }
}
