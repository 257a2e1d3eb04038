import Testing

@testable import LocalBroker

@Suite("The position at which a connection's failover replay begins")
struct ReplayPositionTests {
    private var position = ReplayPosition(replayMilliseconds: 60_000)

    /// Sends messages of 1,024 bytes, so that message 1 begins at offset 0.
    private mutating func send(_ sequences: ClosedRange<UInt64>, acknowledged: UInt64, now: UInt64) {
        self.position.onSubscribed(now: 1_000)
        for sequence in sequences {
            let id = MessageID(stream: 7, sequence: sequence)
            self.position.onDelivered(id, now: now)
            if self.position.onSending(id, at: (sequence - 1) * 1_024, now: now) {
                self.position.onAcknowledged(through: acknowledged)
            }
        }
    }

    private func lastDelivered(unacknowledged: Range<UInt64>) -> UInt64? {
        self.position.ticket(queues: [], unacknowledged: unacknowledged, isOrderly: true, now: 20_000).delivered[7]
    }

    @Test("a failover replay includes every message that TCP has not acknowledged, and at most 2 KiB before them")
    mutating func unacknowledged() {
        self.send(1...200, acknowledged: 0, now: 10_000)
        let found = [0, 2_047, 2_048, 103_000].map { self.lastDelivered(unacknowledged: $0..<204_800) }
        #expect(found == [0, 0, 2, 100])
    }

    @Test("a failover replay omits the last messages sent if their TCP acknowledgement is merely delayed")
    mutating func delayed() {
        self.send(1...10, acknowledged: 0, now: 19_990)
        #expect(self.lastDelivered(unacknowledged: 8_192..<10_240) == 10)
    }

    @Test("a failover replay omits the messages that a client received before a burst of wills")
    mutating func wills() {
        self.send(1...10, acknowledged: 0, now: 19_000)
        for client: UInt64 in 1...5_000 {
            let will = MessageID(willOf: AcceptedConnection(client: client, epoch: 1))
            self.position.onDelivered(will, now: 19_500)
            _ = self.position.onSending(will, at: 10_240 + client * 100, now: 19_500)
        }
        let found = [510_340, 10_340].map { self.lastDelivered(unacknowledged: $0..<510_340) }
        #expect(found == [10, 10])
    }

    @Test("a failover replay omits an old message even if TLS overhead makes it seem unacknowledged")
    mutating func old() {
        self.send(1...1, acknowledged: 0, now: 10_000)
        self.send(2...20, acknowledged: 1_024, now: 19_990)
        #expect(self.lastDelivered(unacknowledged: 500..<20_480) == 1)
    }
}
