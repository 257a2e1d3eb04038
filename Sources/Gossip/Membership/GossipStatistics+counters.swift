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
}
