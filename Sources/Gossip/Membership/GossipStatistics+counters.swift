/// The counters under the names that operators see, in two groups. The health score is not a counter, so it is omitted.
extension GossipStatistics {
    /// The counters of normal operation.
    package var activity: [(name: String, count: Int)] {
        [
            ("packets-sent", self.packetsSent),
            ("packets-received", self.packetsReceived),
            ("bytes-sent", self.bytesSent),
            ("bytes-received", self.bytesReceived),
            ("probes", self.probes),
            ("probes-failed", self.probesFailed),
            ("refutations", self.refutations),
            ("exchanges", self.exchanges),
            ("exchanges-failed", self.exchangesFailed),
            ("streams-accepted", self.streamsAccepted),
            ("starvations", self.starvations),
        ]
    }

    /// The counters of input that was dropped or not answered.
    package var dropped: [(name: String, count: Int)] {
        [
            ("malformed", self.malformed),
            ("strangers-dropped", self.publicAddressesDropped),
            ("plaintext-dropped", self.plaintextDropped),
            ("undecryptable", self.undecryptable),
            ("wrongly-labelled", self.wronglyLabelled),
            ("oversized", self.oversized),
            ("replayed", self.replayed),
            ("unanswered", self.unanswered),
            ("unsolicited", self.unsolicited),
            ("ignored", self.ignored),
            ("streams-refused", self.streamsRefused),
        ]
    }

    /// The core's statistics, plus the counters that `GossipShell` increments. Some are incremented by both.
    func adding(shell: GossipStatistics) -> GossipStatistics {
        var sum = self
        sum.packetsReceived += shell.packetsReceived
        sum.bytesReceived += shell.bytesReceived
        sum.bytesSent += shell.bytesSent
        sum.malformed += shell.malformed
        sum.publicAddressesDropped += shell.publicAddressesDropped
        sum.plaintextDropped += shell.plaintextDropped
        sum.undecryptable += shell.undecryptable
        sum.wronglyLabelled += shell.wronglyLabelled
        sum.replayed += shell.replayed
        sum.oversized += shell.oversized
        sum.streamsAccepted += shell.streamsAccepted
        sum.streamsRefused += shell.streamsRefused
        return sum
    }
}
