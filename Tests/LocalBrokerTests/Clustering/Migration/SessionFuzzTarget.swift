import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

/// The fuzz target decodes each input as every part of a session image: subscriptions, state and messages.
@Suite("Fuzz target for session images")
struct SessionFuzzTarget: FuzzTarget {
    static let regressions: [String] = [
        // A subscription and a message whose subscription identifiers exceed the range of MQTT.
        "AAAAAQEQAAAAAAFh", "AAAAAQABAAAAABAAAAAAAAAEAQABdA==",
    ]

    @Test("the session image fuzz target passes on its seeds and regression inputs")
    func corpus() throws { try Self.checkCorpus() }

    static func seeds() throws -> [[UInt8]] {
        let plain = SessionImageTests().state()
        var full = plain
        let will = Will(topic: "w", payload: [1], qos: .atLeastOnce, retain: true, properties: Properties())
        full.occasional.offlineDeadlines = OfflineDeadlines(
            endsAt: 12_000,
            will: try StoredWill(will),
            willDueAt: 11_000
        )
        full.failedPrimary = FailedPrimary(node: 1, batch: 2, messages: [.init(packetID: 3, batch: 4)])
        let home = SessionHome(node: 1, number: 2, batch: 3)
        var ledger = SessionLedger(restoring: full.queue)
        ledger.addHome(home)
        ledger.addUnsubscribed(FilterKey(Array("b".utf8)))
        ledger.unidentified.insert(3, in: .max)
        full.addToHistory(MessageID(stream: 1, sequence: 4))
        full.ledger = ledger
        full.provisional = ProvisionalSession(original: home)
        var log = SessionQueue()
        withMessage(qos: .atLeastOnce, expiry: 9_000, stamp: 7) {
            log.append($0, SendOptions(qos: .atLeastOnce))
        }
        var images = [SessionImage.encode(plain.subscriptions), SessionImage.encode(messages: log)]
        images += [SessionState(), plain, full].map { SessionImage.encode($0, nowMilliseconds: 5) }
        return images.map { Array($0.readableBytesView) }
    }

    static func run(_ input: [UInt8]) throws -> Bool {
        let image = ByteBuffer(bytes: input)
        var isAccepted = false
        if let subscriptions = SessionImage.decodeSubscriptions(image) {
            for (_, held) in subscriptions { try Self.check(identifier: held.identifier) }
            isAccepted = true
        }
        if let log = SessionImage.decodeMessages(image, shift: -1_000) {
            try Self.deliver(log)
            isAccepted = true
        }
        guard let state = SessionImage.decode(image, subscribed: SessionState(), nowMilliseconds: 5, shift: 1_000)
        else { return isAccepted }
        try Self.checkRoundTrip(state)
        if let history = state.history { try Self.checkRows(history) }
        try Self.deliver(state.queue)
        return true
    }

    /// Checks that encoding and decoding preserve the messages and the image's size. The bytes are not compared,
    /// because sets are written in no particular order.
    private static func checkRoundTrip(_ state: SessionState) throws {
        let image = SessionImage.encode(state, nowMilliseconds: 5)
        guard let again = SessionImage.decode(image, subscribed: SessionState(), nowMilliseconds: 5) else {
            throw FuzzFailure("the image of a decoded session was rejected")
        }
        let tests = SessionImageTests()
        try Self.require(tests.messages(again) == tests.messages(state), "a round trip changes the messages")
        let size = SessionImage.encode(again, nowMilliseconds: 5).readableBytes
        try Self.require(size == image.readableBytes, "a round trip changes the size of the image")
    }

    private static func checkRows(_ history: DeliveryHistory) throws {
        var history = history
        _ = history.limit(runs: 100, streams: 4, keeping: nil)
        var rows: [DeliveryHistoryRow] = []
        for case .put(.setting(let setting)) in history.takeChanges(session: 1, client: 2) {
            if let row = DeliveryHistoryRow(setting) { rows.append(row) }
        }
        try Self.require(DeliveryHistory(restoring: rows).all == history.all, "storage changes the history")
    }

    /// Sends the messages as if the client had reconnected.
    private static func deliver(_ log: SessionQueue) throws {
        var log = log
        var identifier: UInt32 = 0
        log.forEachUnfinished { entry, _ in identifier = max(identifier, entry.subscriptionIdentifier) }
        try Self.check(identifier: identifier)
        log.onReconnect()
        while log.canResend(window: 100) { log.resendNext { _, _ in true } }
        while log.canSend(window: 100) { log.sendNext { _, _ in true } }
    }

    private static func check(identifier: UInt32) throws {
        try Self.require(Int(identifier) <= VariableByteInteger.max, "a subscription identifier does not fit a PUBLISH")
    }
}
