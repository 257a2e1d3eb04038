import NIOCore
import Protocol
import Testing

@testable import DunlinClient

@Suite("A session over many connections")
struct SessionTests {
    /// Records the delivery outcomes of the messages.
    private final class Outcomes: DeliveryReceipt {
        // These counters are used by only one thread.
        nonisolated(unsafe) var delivered = 0
        nonisolated(unsafe) var others: [DeliveryOutcome] = []

        func settle(_ outcome: DeliveryOutcome) {
            if case .delivered = outcome { self.delivered += 1 } else { self.others.append(outcome) }
        }
    }

    /// A client and a server whose connection breaks after a given number of bytes.
    private struct Line {
        var client = ClientSession(filtersPerPacket: 100)
        var queue = ClientQueue()
        var server: ServerModel
        /// The number of bytes, from both sides, that arrive before the connection breaks, or nil if it holds.
        var bytesLeft: Int?
        /// The payloads that were given to readers.
        var read: [String] = []
        /// The messages that readers have not finished. A reader finishes a message when the next one arrives.
        private var unfinished: [IncomingMessage] = []
        let outcomes = Outcomes()

        init(sends messages: [Message], receives others: [Publish], breaksAfter bytes: Int?) {
            self.server = ServerModel(sends: others)
            self.bytesLeft = bytes
            for message in messages { self.queue.append(OutgoingMessage(message, receipt: self.outcomes)) }
            self.client.subscriptions.add([Subscription(filter: "#", maximumQoS: .exactlyOnce)], for: 1)
        }

        /// Exchanges packets until neither side has anything to send.
        ///
        /// - Returns: the number of bytes sent.
        mutating func run() throws -> Int {
            var count = 0
            try self.connect(hasSession: false)
            while true {
                self.client.sendAcknowledgements()
                self.client.sendWaiting(from: &self.queue, .now())
                let requests = self.client.output
                self.client.output = ByteBuffer()
                let responses = self.server.output
                self.server.output = ByteBuffer()
                if requests.readableBytes == 0, responses.readableBytes == 0 {
                    guard !self.unfinished.isEmpty else { return count }
                    self.finishAll()
                    continue
                }
                count += requests.readableBytes + responses.readableBytes
                // Complete packets that arrive before the break are processed.
                try self.server.read(self.arriving(requests))
                try self.read(self.arriving(responses))
                guard let bytesLeft, bytesLeft < 0 else { continue }
                self.bytesLeft = nil
                self.client.onDisconnected()
                self.server.onDisconnected()
                try self.connect(hasSession: true)
            }
        }

        private mutating func connect(hasSession: Bool) throws {
            let negotiated = NegotiatedSettings(
                ConnAck(sessionPresent: hasSession, reason: .success),
                version: .v5,
                keepAlive: 0,
                maximumInflight: 4
            )
            self.client.onConnected(negotiated, hasSession: hasSession)
            try self.server.onConnected(isFirst: !hasSession)
        }

        private mutating func arriving(_ bytes: ByteBuffer) -> ByteBuffer {
            guard let left = self.bytesLeft else { return bytes }
            self.bytesLeft = left - bytes.readableBytes
            return bytes.getSlice(at: bytes.readerIndex, length: max(0, min(left, bytes.readableBytes))) ?? bytes
        }

        private mutating func read(_ bytes: ByteBuffer) throws {
            _ = try self.client.read(bytes.readableBytesSpan, from: 0, maximumPacketSize: .max, &self.queue)
            for received in self.client.received.items.all {
                self.read.append(received.message.text)
                self.finishAll()
                if let incoming = received.incoming { self.unfinished.append(incoming) }
            }
            self.client.received.removeAll()
        }

        private mutating func finishAll() {
            for incoming in self.unfinished { self.client.finish(incoming) }
            self.unfinished = []
        }
    }

    @Test("if a client's connection breaks at any byte, QoS 1 messages arrive at least once and QoS 2 exactly once")
    func breaks() throws {
        var complete = Line(sends: Exchange.sent, receives: Exchange.received, breaksAfter: nil)
        let count = try complete.run()
        #expect(complete.read == (0..<6).map { "o\($0)" })
        for bytes in 0..<count {
            var line = Line(sends: Exchange.sent, receives: Exchange.received, breaksAfter: bytes)
            _ = try line.run()
            Exchange.expectAll(taken: line.server.taken, read: line.read, "broken after \(bytes) bytes")
            #expect(line.server.isDone, "broken after \(bytes) bytes")
            #expect(line.outcomes.delivered == Exchange.sent.count)
            #expect(line.outcomes.others.isEmpty)
        }
    }

    @Test(
        "a client's QoS 2 publish that expires before it is resent fails, and leaves no exchange open on the server",
        arguments: [false, true]
    )
    func expiredRetransmission(hasSession: Bool) throws {
        let negotiated = NegotiatedSettings(
            ConnAck(sessionPresent: hasSession, reason: .success),
            version: .v5,
            keepAlive: 0,
            maximumInflight: 4
        )
        let outcomes = Outcomes()
        let deadline = NIODeadline.uptimeNanoseconds(1_000)
        var client = ClientSession(filtersPerPacket: 100)
        var queue = ClientQueue()
        var server = ServerModel(sends: [])
        queue.append(OutgoingMessage(Message("a", "x", qos: .exactlyOnce), deadline: deadline, receipt: outcomes))
        client.onConnected(negotiated, hasSession: false)
        client.sendWaiting(from: &queue, .uptimeNanoseconds(0))
        try server.read(client.output)
        #expect(!server.isDone)

        // The PUBREC is lost with the connection.
        client.onDisconnected()
        server.onDisconnected()
        if !hasSession { server = ServerModel(sends: []) }
        client.onConnected(negotiated, hasSession: hasSession)
        client.sendWaiting(from: &queue, deadline)
        #expect(client.inFlight.count == (hasSession ? 1 : 0))
        try server.read(client.output)
        let responses = server.output
        _ = try client.read(responses.readableBytesSpan, from: 0, maximumPacketSize: .max, &queue)
        #expect(server.isDone)
        #expect(client.inFlight.isEmpty)
        #expect(outcomes.delivered == 0)
        #expect(outcomes.others.count == 1)
        guard case .failed(let error)? = outcomes.others.first else {
            Issue.record("the message did not fail")
            return
        }
        #expect(error.code == .expired)
    }

    @Test("the client assigns separate topic aliases to topics that differ only in Unicode normalization")
    func aliases() {
        var aliases = TopicAliases(maximum: 2)
        func alias(_ topic: String) -> (UInt16, Bool)? {
            Array(topic.utf8).withUnsafeBytes { aliases.alias(of: $0) }.map { ($0.number, $0.isKnown) }
        }
        let (composed, decomposed) = ("plant/caf\u{e9}", "plant/cafe\u{301}")
        #expect(composed == decomposed)
        #expect(alias(composed).map { $0 == (1, false) } == true)
        #expect(alias(decomposed).map { $0 == (2, false) } == true)
        #expect(alias(composed).map { $0 == (1, true) } == true)
        #expect(alias(composed).map { $0 == (1, true) } == true)
        // The server's alias maximum is reached, and short topics need no alias.
        #expect(alias("plant/other") == nil)
        #expect(alias("short") == nil)
    }
}
