import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Session images")
struct SessionImageTests {
    /// A session with messages at every stage, gaps in its queue, subscriptions, receipts and pending retained
    /// deliveries.
    func state() -> SessionState {
        var state = SessionState()
        state.expirySeconds = 300
        let share = state.shares.assign(Array("$share/g/s".utf8)) ?? 0
        for (filter, qos) in [("a/+", 1), ("$share/g/s", 2)] as [(String, UInt8)] {
            let options = SubscriptionOptions(qos: qos, noLocal: qos == 1, retainAsPublished: true)
            state.subscriptions[FilterKey(Array(filter.utf8))] = HeldSubscription(options: options, identifier: 7)
            state.filterBytes += filter.utf8.count
        }
        for number in 0..<6 {
            withMessage(topic: "a/b", payload: "\(number)", qos: .exactlyOnce) { message in
                state.queue.append(
                    message,
                    SendOptions(
                        qos: number % 2 == 0 ? .exactlyOnce : .atLeastOnce,
                        retain: number == 5,
                        subscriptionIdentifier: UInt32(number),
                        share: number == 4 ? share : 0
                    )
                )
            }
        }
        for _ in 0..<4 { state.queue.sendNext { _, _ in true } }
        _ = state.queue.onReceived(1, isError: false)
        _ = state.queue.onAck(2)
        for packetID in [3, 65_535] as [UInt16] { _ = state.received.insert(packetID) }
        var owed = RetainedDelivery(
            filter: Array("a/+".utf8),
            options: SubscriptionOptions(qos: 1),
            subscriptionIdentifier: 7
        )
        owed.cursor.key = [1, 2]
        state.retained = [owed]
        return state
    }

    struct Seen: Equatable {
        var payload: String
        var stage: SessionQueue.State
        var packetID: UInt16
        var qos: QoS
        var retain: Bool
        var identifier: UInt32
        var filter: [UInt8]?
    }

    func messages(_ state: SessionState) -> [Seen] {
        var seen: [Seen] = []
        state.queue.forEachUnfinished { entry, record in
            seen.append(
                Seen(
                    payload: MessageRecord.read(record)?.payloadText ?? "",
                    stage: entry.state,
                    packetID: entry.packetID,
                    qos: entry.qos,
                    retain: entry.retain,
                    identifier: entry.subscriptionIdentifier,
                    filter: state.shares.filter(entry.share)
                )
            )
        }
        return seen
    }

    private func subscribed(_ state: SessionState) throws -> SessionState {
        var subscribed = SessionState()
        // The destination may already have assigned a shared subscription's number to another subscription.
        _ = subscribed.shares.assign(Array("$share/other/s".utf8))
        for (filter, held) in try #require(SessionImage.decodeSubscriptions(SessionImage.encode(state.subscriptions))) {
            subscribed.subscriptions[FilterKey(filter)] = held
            subscribed.filterBytes += filter.count
        }
        return subscribed
    }

    @Test("encoding and decoding a session preserves its subscriptions, queue, retained deliveries and QoS 2 receipts")
    func roundTrip() throws {
        let state = self.state()
        var decoded = try #require(
            SessionImage.decode(
                SessionImage.encode(state, nowMilliseconds: 5),
                subscribed: self.subscribed(state),
                nowMilliseconds: 5
            )
        )
        #expect(Set(decoded.subscriptions.keys) == Set(state.subscriptions.keys))
        #expect(
            decoded.subscriptions.allSatisfy { state.subscriptions[$0]?.options == $1.options && $1.identifier == 7 }
        )
        #expect(decoded.filterBytes == state.filterBytes)
        #expect(decoded.expirySeconds == 300)
        #expect(decoded.received.all == [3, 65_535])
        #expect(decoded.retained.map(\.filter) == [Array("a/+".utf8)])
        #expect(decoded.retained.map(\.cursor.key) == [[1, 2]])
        #expect(self.messages(decoded) == self.messages(state))
        #expect(self.messages(decoded).map(\.payload) == ["0", "2", "3", "4", "5"])
        #expect(decoded.queue.waitingCount == 2 && decoded.queue.unfinishedCount == 3)
        // The client acknowledges messages from before the migration, and packet identifiers continue.
        let isCompleted = decoded.queue.onComplete(1)
        let isReceived = decoded.queue.onReceived(3, isError: false)
        #expect(isCompleted && isReceived)
        var next: UInt16 = 0
        decoded.queue.sendNext { entry, _ in
            next = entry.packetID
            return true
        }
        #expect(next == 5)
    }

    @Test(
        "a session image preserves the time left until session expiry and the will, even if the nodes' clocks differ"
    )
    func offlineDeadlines() throws {
        var state = self.state()
        let will = Will(
            topic: "w",
            payload: Array("gone".utf8),
            qos: .atLeastOnce,
            retain: true,
            properties: Properties()
        )
        var stored = try StoredWill(will)
        stored.delaySeconds = 40
        stored.expirySeconds = 50
        func migrated(_ deadlines: OfflineDeadlines?) throws -> OfflineDeadlines? {
            state.occasional.offlineDeadlines = deadlines
            let image = SessionImage.encode(state, nowMilliseconds: 10_000)
            let subscribed = try self.subscribed(state)
            // The destination has a different clock.
            return try #require(SessionImage.decode(image, subscribed: subscribed, nowMilliseconds: 77_000))
                .occasional.offlineDeadlines
        }
        #expect(try migrated(nil) == nil)
        let endless = try #require(try migrated(OfflineDeadlines(endsAt: nil, will: nil, willDueAt: 0)))
        #expect(endless.endsAt == nil && endless.will == nil)
        let both = try #require(try migrated(OfflineDeadlines(endsAt: 12_000, will: stored, willDueAt: 11_000)))
        #expect(both.endsAt == 79_000 && both.willDueAt == 78_000)
        #expect(both.will?.topic == stored.topic && both.will?.payload == stored.payload)
        #expect(both.will?.qos == .atLeastOnce && both.will?.retain == true)
        #expect(both.will?.delaySeconds == 40 && both.will?.expirySeconds == 50)
        // An overdue deadline is due immediately.
        #expect(try migrated(OfflineDeadlines(endsAt: 9_000, will: nil, willDueAt: 0))?.endsAt == 77_000)
    }

    @Test("a session image includes the state for recognizing messages resent after a node failure")
    func failedPrimary() throws {
        var state = self.state()
        let messages = [
            FailedPrimary.Message(packetID: 3, batch: 8, isReplicated: true),
            FailedPrimary.Message(packetID: 4, batch: 9),
            FailedPrimary.Message(packetID: 5, batch: 9, isRetransmitted: true),
        ]
        state.failedPrimary = FailedPrimary(node: 77, batch: 6, messages: messages)
        let subscribed = try self.subscribed(state)
        let image = SessionImage.encode(state, nowMilliseconds: 5)
        let decoded = try #require(SessionImage.decode(image, subscribed: subscribed, nowMilliseconds: 5))
        #expect(decoded.failedPrimary == FailedPrimary(node: 77, batch: 6, messages: Array(messages.prefix(2))))
    }

    @Test("a session image with another format version is rejected", arguments: [2, 4] as [UInt8])
    func otherVersion(version: UInt8) {
        var image = SessionImage.encode(SessionState(), nowMilliseconds: 5)
        #expect(SessionImage.decode(image, subscribed: SessionState(), nowMilliseconds: 5)?.expirySeconds != nil)
        image.setInteger(version, at: image.readerIndex)
        #expect(SessionImage.decode(image, subscribed: SessionState(), nowMilliseconds: 5)?.expirySeconds == nil)
    }

    @Test("a session image includes the packet identifiers for which the broker must still send PUBREL")
    func owedReleases() throws {
        var state = self.state()
        for packetID: UInt16 in [9, 40_000] { _ = state.occasional.owedReleases.insert(packetID) }
        for packetID: UInt16 in [7, 9] { _ = state.occasional.carriedIdentifiers.insert(packetID) }
        let image = SessionImage.encode(state, nowMilliseconds: 5)
        let decoded = SessionImage.decode(image, subscribed: try self.subscribed(state), nowMilliseconds: 5)
        #expect(decoded?.occasional.owedReleases.all == [9, 40_000])
        #expect(decoded?.occasional.carriedIdentifiers.all == [7])
    }

    @Test("queued QoS 0 messages are left out of a session image")
    func atMostOnce() throws {
        var state = self.state()
        let before = self.messages(state)
        withMessage(topic: "a/b", payload: "qos 0", qos: .atMostOnce) {
            state.queue.append($0, SendOptions(qos: .atMostOnce))
        }
        let image = SessionImage.encode(state, nowMilliseconds: 5)
        let subscribed = try self.subscribed(state)
        let decoded = try #require(SessionImage.decode(image, subscribed: subscribed, nowMilliseconds: 5))
        #expect(self.messages(decoded).map(\.payload) == before.map(\.payload))
    }

    @Test("a truncated session image is rejected, and a randomly corrupted one causes no crash")
    func fuzz() throws {
        var state = self.state()
        let will = Will(topic: "w", payload: [1], qos: .atLeastOnce, retain: true, properties: Properties())
        state.occasional.offlineDeadlines = OfflineDeadlines(
            endsAt: 12_000,
            will: try StoredWill(will),
            willDueAt: 11_000
        )
        state.failedPrimary = FailedPrimary(node: 1, batch: 2, messages: [.init(packetID: 3, batch: 4)])
        let subscribed = try self.subscribed(state)
        let whole = Array(SessionImage.encode(state, nowMilliseconds: 5).readableBytesView)
        for length in whole.indices {
            #expect(
                SessionImage.decode(ByteBuffer(bytes: whole[..<length]), subscribed: subscribed, nowMilliseconds: 5)
                    == nil
            )
        }
        var generator = SplitMix64(seed: 1)
        for _ in 0..<5_000 {
            var bytes = whole
            for _ in 0..<Int.random(in: 1...4, using: &generator) {
                bytes[Int.random(in: bytes.indices, using: &generator)] = .random(in: 0...255, using: &generator)
            }
            guard
                var decoded = SessionImage.decode(ByteBuffer(bytes: bytes), subscribed: subscribed, nowMilliseconds: 5)
            else { continue }
            decoded.queue.onReconnect()
            while decoded.queue.canResend(window: 100) { decoded.queue.resendNext { _, _ in true } }
            while decoded.queue.canSend(window: 100) { decoded.queue.sendNext { _, _ in true } }
        }
        for bytes in [[], [0, 0, 0, 1], [255, 255, 255, 255], [0, 0, 0, 1, 3, 0, 0, 0, 0, 0, 1, 97]] as [[UInt8]] {
            #expect(SessionImage.decodeSubscriptions(ByteBuffer(bytes: bytes)) == nil)
        }
    }

    @Test("merging two sessions keeps the local subscription options and omits messages that the client has received")
    func merges() {
        var here = SessionState()
        here.subscriptions[FilterKey(Array("a/+".utf8))] = HeldSubscription(
            options: SubscriptionOptions(qos: 2),
            identifier: 1
        )
        withMessage(topic: "t", payload: "here", qos: .atLeastOnce) {
            here.queue.append($0, SendOptions(qos: .atLeastOnce))
        }
        here.queue.appendWaiting(of: here.merge(self.state()))
        #expect(here.subscriptions.count == 2)
        #expect(here.subscriptions[FilterKey(Array("a/+".utf8))]?.identifier == 1)
        let messages = self.messages(here)
        #expect(messages.map(\.payload) == ["here", "2", "3", "4", "5"])
        #expect(messages.allSatisfy { $0.stage == .waiting })
        #expect(messages[3].filter == Array("$share/g/s".utf8))
    }
}
