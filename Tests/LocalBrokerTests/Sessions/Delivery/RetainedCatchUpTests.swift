import NIOCore
import Protocol
import Synchronization
import Testing

@testable import LocalBroker

@Suite("Subscribers converge on the retained value")
struct RetainedCatchUpTests {
    /// A broker with one subscriber of the topic `t`. Timestamps are given as counters within one millisecond.
    private struct Bench {
        let broker: VirtualBroker
        let client: FuzzClient
        let session: Session
        let firstStamp: UInt64

        var shard: Shard { self.broker.shards[0] }

        var retained: String? {
            let now = self.shard.nowMilliseconds
            let entry = Array("t".utf8).withUnsafeBytes {
                self.shard.shared.retained.message(topic: $0, nowMilliseconds: now)
            }
            return entry?.withRecord { MessageRecord.read($0).map { String(decoding: $0.payload, as: UTF8.self) } }
        }

        init(_ configuration: BrokerConfiguration = .test()) throws {
            let broker = try VirtualBroker(configuration, shardCount: 1)
            let subscription = Subscription(filter: "t", maximumQoS: .atLeastOnce)
            let subscribe: Packet = .subscribe(Subscribe(packetID: 1, subscriptions: [subscription]))
            let client: FuzzClient = try broker.connect("c", subscribe)
            broker.pass(.milliseconds(100))
            let found: Session? = broker.shards[0].sessions[ClientID(text: "c")]
            let session: Session = try #require(found)
            self.broker = broker
            self.client = client
            self.session = session
            self.firstStamp = HybridTimestamp(milliseconds: broker.wallMilliseconds).rawValue
        }

        private func withValue(_ payload: String, _ counter: UInt64, _ body: (MessageView) -> Void) {
            self.shard.beginTick()
            withMessage(topic: "t", payload: payload, retain: true, stamp: self.firstStamp + counter, body)
            self.broker.settle()
        }

        /// A retained message arrives from a peer.
        func publish(_ payload: String, counter: UInt64) {
            self.withValue(payload, counter) { (message: MessageView) -> Void in
                _ = self.shard.delivery.publish(message, PublishContext(scope: .clients))
            }
        }

        /// A peer repairs the retained store.
        func repair(_ payload: String, counter: UInt64) {
            self.withValue(payload, counter) { (message: MessageView) -> Void in
                var record = ByteBuffer()
                MessageRecord.append(message, qos: .atLeastOnce, to: &record)
                _ = record.withUnsafeReadableBytes { self.shard.storeFromPeer($0) }
            }
        }

        /// The session sends a message that the retained store lacks, as after a failover.
        func recover(_ payload: String, counter: UInt64, properties: [UInt8] = []) {
            self.session.state.ledger = SessionLedger()
            self.withValue(payload, counter) { (message: MessageView) -> Void in
                var context = PublishContext()
                self.shard.delivery.beginMessage()
                properties.withUnsafeBytes { properties in
                    var message = message
                    message.properties = properties
                    self.shard.delivery.enqueue(message, for: self.session, SendOptions(qos: .atLeastOnce), &context)
                }
            }
        }

        /// A peer repairs the retained store with the will of one connection of the client "device".
        func repairWill(epoch: UInt64, counter: UInt64, isPresumed: Bool = false) {
            self.withValue("offline", counter) { message in
                var will = message
                will.id = MessageID(willOf: AcceptedConnection(ClientID(text: "device"), epoch: epoch))
                if isPresumed { will.id.markPresumed() }
                var record = ByteBuffer()
                MessageRecord.append(will, qos: .atLeastOnce, to: &record)
                _ = record.withUnsafeReadableBytes { self.shard.storeFromPeer($0) }
            }
        }

        /// Lets time pass, and returns the payloads that the subscriber has received since the last call.
        func received(afterSeconds seconds: Int64) throws -> [String] {
            self.broker.pass(.seconds(seconds))
            let bytes: [UInt8] = self.client.transport.written
            self.client.transport.written = []
            var payloads: [String] = []
            try bytes.withUnsafeBytes { (raw: UnsafeRawBufferPointer) throws -> Void in
                let span = raw.bytes
                var offset: Int = 0
                while let frame = try FrameScanner.next(in: span, from: offset, maximumPacketSize: .max) {
                    let packet: Packet = try PacketDecoder.decode(frame, in: span, version: .v5, from: .server)
                    if case .publish(let publish) = packet { payloads.append(String(buffer: publish.payload)) }
                    offset = frame.end
                }
            }
            return payloads
        }

        func expect(
            _ expected: [String],
            afterSeconds seconds: Int64,
            sourceLocation: SourceLocation = #_sourceLocation
        ) throws {
            let payloads: [String] = try self.received(afterSeconds: seconds)
            #expect(payloads == expected, sourceLocation: sourceLocation)
        }
    }

    @Test(
        "a subscriber that gets an outdated retained message after the current message gets the current message again"
    )
    func olderValueInBetween() throws {
        let bench = try Bench()
        bench.repair("new", counter: 4)
        try bench.expect(["new"], afterSeconds: 2)
        bench.publish("old", counter: 2)
        bench.publish("new", counter: 4)
        try bench.expect(["old", "new"], afterSeconds: 3)
    }

    @Test(
        "if a retained will was published by mistake, only the subscribers that received it are sent its deletion",
        arguments: [false, true]
    )
    func revokedWill(isDelivered: Bool) throws {
        let bench = try Bench()
        bench.repairWill(epoch: 8, counter: 2, isPresumed: true)
        if isDelivered { try bench.expect(["offline"], afterSeconds: 8) }
        bench.repair("", counter: 5)
        try bench.expect(isDelivered ? [""] : [], afterSeconds: 3)
        #expect(bench.retained == nil)
    }

    @Test("a retained will for an unreachable client is not delivered if the client is reported connected 5 s later")
    func lateRefutation() throws {
        let bench = try Bench()
        bench.repairWill(epoch: 8, counter: 2, isPresumed: true)
        try bench.expect([], afterSeconds: 5)
        bench.shard.shared.wills.note([AcceptedConnection(ClientID(text: "device"), epoch: 10)], nowSeconds: 0)
        try bench.expect([], afterSeconds: 20)
    }

    @Test("two retained messages with the same topic and timestamp but different payloads are both delivered")
    func equalTimestamps() throws {
        let bench = try Bench()
        bench.repair("b", counter: 2)
        try bench.expect(["b"], afterSeconds: 2)
        bench.publish("a", counter: 2)
        try bench.expect(["a", "b"], afterSeconds: 3)
    }

    @Test("a session's ledger distinguishes retained messages that have the same timestamp but different payloads")
    func equalTimestampsInLedger() {
        let value: MessageID = withMessage(payload: "b", stamp: 2) { MessageID(restating: $0) }
        var state = SessionState()
        state.renewLedger { (ledger: inout SessionLedger) -> Void in ledger.unidentified.insert(value) }
        let hasSame: Bool = withMessage(payload: "b", stamp: 2) { state.hasRestated($0) }
        let hasOther: Bool = withMessage(payload: "a", stamp: 2) { state.hasRestated($0) }
        #expect(hasSame)
        #expect(!hasOther)
    }

    @Test(
        "after a failover, a newer retained message in a session's queue is copied to the retained store",
        arguments: ["", "lost"]
    )
    func lostValue(payload: String) throws {
        let bench = try Bench()
        bench.publish("stored", counter: 2)
        bench.recover(payload, counter: payload.isEmpty ? 5 : 4)
        try bench.expect(["stored", payload], afterSeconds: 4)
        #expect(bench.retained == "stored")
        try bench.expect([], afterSeconds: 20)
        #expect(bench.retained == (payload.isEmpty ? nil : payload))
    }

    @Test("a retained message that is restored from a session's queue is stored without subscription identifiers")
    func subscriptionIdentifiers() throws {
        let bench = try Bench()
        bench.publish("stored", counter: 2)
        bench.recover("lost", counter: 4, properties: [0x0B, 0x81, 0x01, 0x0B, 0x0B, 0x01, 0x01])
        try bench.expect(["stored", "lost"], afterSeconds: 20)
        let entry = Array("t".utf8).withUnsafeBytes { bench.shard.shared.retained.entry(topic: $0) }
        #expect(entry?.withRecord { MessageRecord.read($0).map { Array($0.properties) } } == [0x01, 0x01])
    }

    @Test("a retained deletion in a bridge's queue does not change the retained store")
    func bridgeQueue() throws {
        let bench = try Bench()
        bench.publish("stored", counter: 2)
        bench.shard.beginTick()
        withMessage(topic: "t", payload: "", retain: true, stamp: bench.firstStamp + 5) {
            bench.shard.retainedCatchUp.onSent($0, to: ClientID(text: "$bridge/uplink"), hasLedger: true)
        }
        try bench.expect(["stored"], afterSeconds: 20)
        #expect(bench.retained == "stored")
    }

    @Test("a retained will is delivered only if it belongs to its client's latest connection")
    func supersededWill() throws {
        let bench = try Bench()
        bench.publish("online", counter: 2)
        bench.shard.shared.wills.note([AcceptedConnection(ClientID(text: "device"), epoch: 2)], nowSeconds: 0)
        bench.repairWill(epoch: 1, counter: 100)
        try bench.expect(["online"], afterSeconds: 30)
        bench.repairWill(epoch: 2, counter: 200)
        try bench.expect(["offline"], afterSeconds: 3)
    }

    @Test("a retained message recovered from a queue is delivered but not stored if its topic has no retained entry")
    func forgottenTopic() throws {
        let bench = try Bench()
        bench.recover("old", counter: 2)
        try bench.expect(["old"], afterSeconds: 20)
        #expect(bench.retained == nil)
    }

    @Test("a retained message delivered from a recovered queue is not sent again when the retained store receives it")
    func lateStore() throws {
        let bench = try Bench()
        bench.publish("old", counter: 2)
        bench.recover("new", counter: 4)
        try bench.expect(["old", "new"], afterSeconds: 3)
        bench.repair("new", counter: 4)
        try bench.expect([], afterSeconds: 20)
    }

    @Test("a retained message is restored from a session's queue only once all cluster members are reachable")
    func unreachableMember() throws {
        let bench = try Bench()
        bench.shard.shared.reconciliation.hasUnreachableMembers.store(true, ordering: .relaxed)
        bench.publish("old", counter: 2)
        bench.recover("new", counter: 4)
        try bench.expect(["old", "new"], afterSeconds: 30)
        #expect(bench.retained == "old")
        bench.shard.shared.reconciliation.hasUnreachableMembers.store(false, ordering: .relaxed)
        try bench.expect([], afterSeconds: 8)
        #expect(bench.retained == "new")
    }
}
