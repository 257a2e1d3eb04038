import NIOCore
import Protocol
import Testing

@testable import DunlinClient

@Suite("A session across process restarts")
struct QueueLogTests {
    /// The files that a queue has written, in memory.
    private struct Disk {
        var files: [UInt64: ByteBuffer] = [:]
        /// The number of bytes that can be written before the process is killed, or nil for no limit.
        var bytesLeft: Int?

        /// - Returns: false if the process was killed meanwhile.
        mutating func write(_ batch: QueueLog.Batch) -> Bool {
            self.files = self.files.filter { $0.key >= batch.firstNeeded }
            let count = min(self.bytesLeft ?? .max, batch.bytes.readableBytes)
            self.bytesLeft? -= count
            self.files[batch.file, default: ByteBuffer()].writeImmutableBuffer(
                batch.bytes.getSlice(at: 0, length: count) ?? batch.bytes
            )
            return count == batch.bytes.readableBytes
        }

        func read() throws -> QueueContents {
            let files = self.files.sorted { $0.key < $1.key }.map { (number: $0.key, bytes: $0.value) }
            return try QueueContents(files, clientID: "c", clockOffset: 0)
        }
    }

    /// One session between a client whose process is killed and a server that keeps running.
    private struct Line {
        var disk = Disk()
        var client = ClientSession(filtersPerPacket: 100)
        var queue = ClientQueue()
        var server: ServerModel
        /// The messages that readers have finished and whose completion is recorded on disk.
        var read: [String] = []
        private var finished: [String] = []

        init(_ messages: [Message], receives others: [Publish], killedAfter bytes: Int?) throws {
            self.server = ServerModel(sends: others)
            try self.start()
            for message in messages { self.queue.append(OutgoingMessage(message)) }
            // A message counts as published only once it is written.
            let isWritten = self.write()
            #expect(isWritten)
            self.disk.bytesLeft = bytes
        }

        /// Starts a new client process from the contents of the disk.
        private mutating func start() throws {
            let contents = try self.disk.read()
            self.client = ClientSession(filtersPerPacket: 100)
            self.client.subscriptions.add([Subscription(filter: "#", maximumQoS: .exactlyOnce)], for: 1)
            self.client.restore(contents)
            self.queue = ClientQueue()
            // The size limit is small, so that there are many files.
            self.queue.begin(QueueLog(clientID: "c", contents, fileBytesMax: 64), contents.waiting)
            self.finished = []
        }

        /// - Returns: false if the process was killed.
        private mutating func write() -> Bool {
            self.queue.remember(self.client.incomingMessages.finished.takeChanges())
            guard let batch = self.queue.takeBatch(clockOffset: 0) else { return true }
            guard self.disk.write(batch) else { return false }
            self.read += self.finished
            self.finished = []
            return true
        }

        private mutating func connect(hasSession: Bool) throws {
            let negotiated = NegotiatedSettings(
                ConnAck(sessionPresent: hasSession, reason: .success),
                version: .v5,
                keepAlive: 0,
                maximumInflight: 3
            )
            self.client.onConnected(negotiated, hasSession: hasSession)
            try self.server.onConnected(isFirst: !hasSession)
        }

        /// Exchanges packets until neither client nor server has anything to send.
        ///
        /// - Returns: how many bytes were written to the disk meanwhile.
        mutating func run() throws -> Int {
            var written = 0
            try self.connect(hasSession: false)
            while true {
                self.client.sendAcknowledgements()
                self.client.sendWaiting(from: &self.queue, .now())
                let requests = self.client.output
                self.client.output = ByteBuffer()
                let left = self.disk.bytesLeft
                guard self.write() else {
                    // The next process recovers from what was written.
                    self.disk.bytesLeft = nil
                    self.server.onDisconnected()
                    try self.start()
                    try self.connect(hasSession: true)
                    continue
                }
                if let left, let now = self.disk.bytesLeft { written += left - now }
                let responses = self.server.output
                self.server.output = ByteBuffer()
                if requests.readableBytes == 0, responses.readableBytes == 0 { break }
                try self.server.read(requests)
                _ = try self.client.read(responses.readableBytesSpan, from: 0, maximumPacketSize: .max, &self.queue)
                for received in self.client.received.items.all {
                    self.finished.append(received.message.text)
                    if let incoming = received.incoming { self.client.finish(incoming) }
                }
                self.client.received.removeAll()
            }
            return written
        }
    }

    @Test("a crash at any byte of a client's disk queue write loses no message and duplicates no QoS 2 message")
    func truncated() throws {
        var complete = try Line(Exchange.sent, receives: Exchange.received, killedAfter: 1_000_000)
        let count = try complete.run()
        #expect(complete.read == (0..<6).map { "o\($0)" })
        #expect(count > 300)
        for bytes in 0..<count {
            var line = try Line(Exchange.sent, receives: Exchange.received, killedAfter: bytes)
            _ = try line.run()
            Exchange.expectAll(taken: line.server.taken, read: line.read, "killed after \(bytes) bytes")
            #expect(line.server.isDone, "killed after \(bytes) bytes")
            // Everything is finished, so the last file has only packet identifiers.
            #expect(line.disk.files.count <= 2)
            let left = try line.disk.read()
            #expect(left.waiting.isEmpty && left.inFlight.isEmpty)
        }
    }

    @Test("a message that is read back from a client's disk queue keeps its fields, properties and expiry time")
    func completeMessage() throws {
        var message = Message("a/b", "payload", qos: .exactlyOnce, retain: true)
        message.properties.contentType = "text"
        message.properties.messageExpiryInterval = 60
        message[userProperty: "name"] = "value"
        var log = QueueLog(clientID: "c")
        log.clockOffset = 1_000_000
        var outgoing = OutgoingMessage(message, deadline: .uptimeNanoseconds(60_000_000_000))
        log.append(&outgoing)
        let taken = log.takeBatch()
        let batch = try #require(taken)
        // The next process has another clock.
        let contents = try QueueContents([(batch.file, batch.bytes)], clientID: "c", clockOffset: 1_010_000)
        let found = try #require(contents.waiting.first)
        #expect(found.deadline == .uptimeNanoseconds(50_000_000_000))
        #expect(found.message.topic == "a/b")
        #expect(found.message.retain)
        #expect(found.message.text == "payload")
        #expect(found.message.properties.contentType == "text")
        #expect(found.message[userProperty: "name"] == "value")
    }

    @Test("a client refuses disk queue files from another client ID or from a later release")
    func otherFiles() throws {
        var log = QueueLog(clientID: "a")
        var message = OutgoingMessage(Message("t", "x"))
        log.append(&message)
        let taken = log.takeBatch()
        let batch = try #require(taken)
        let other = #expect(throws: MQTTError.self) {
            try QueueContents([(batch.file, batch.bytes)], clientID: "b", clockOffset: 0)
        }
        #expect(other?.description.contains("\"a\"") == true)
        var later = ByteBuffer(repeating: 0, count: QueueContents.headBytes)
        later.writeInteger(UInt8(200))
        QueueContents.finishHead(of: &later)
        let error = #expect(throws: MQTTError.self) {
            try QueueContents([(1, later)], clientID: "a", clockOffset: 0)
        }
        #expect(error?.description.contains("newer version") == true)
    }
}
