import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Client events under $SYS")
struct ClientEventTopicTests {
    @Test("a client ID is escaped and truncated to form exactly one level of a $SYS event topic")
    func levels() {
        #expect(ClientEventMessage.level(for: "Presse ä-4") == "Presse ä-4")
        #expect(ClientEventMessage.level(for: "a/+#%2F\n\u{85}") == "a%2F%2B%23%252F%0A%C2%85")
        #expect(ClientEventMessage.level(for: "/\u{301}") == "%2F\u{301}")
        let longest = String(repeating: "x", count: ClientEventMessage.levelBytesMax)
        #expect(ClientEventMessage.level(for: longest) == longest)
        #expect(ClientEventMessage.level(for: longest + "y") == longest + "%~")
    }

    @Test("a $SYS client event's payload is JSON, with special characters in the client ID escaped")
    func payload() {
        var message = ClientEventMessage("disconnected", clientID: "\"\\\n", node: "a", milliseconds: 7)
        message.add(.ended(.sessionTakenOver))
        let start = #"{"event":"disconnected","client_id":"\"\\\n","node":"a","timestamp":7,"#
        #expect(message.payload == start + #""reason":"taken-over","reason_code":142}"#)
    }

    @Test(
        "when $SYS client events are dropped because too many are queued, the loss is reported on $SYS/clients/missed"
    )
    func backlog() async throws {
        try await TestBroker.run(.test { $0.publishesClientEvents = true }) { broker in
            let watcher = try await broker.connect("watcher")
            try await watcher.subscribe("$SYS/clients/missed")
            let first = broker.broker.shards[0]
            try await first.eventLoop.submit { first.value.delivery.local.isStalled = true }.get()
            let filler = Message("filler", ByteBuffer(repeating: 0, count: 1 << 16))
            let shared = broker.broker.shared
            try await first.eventLoop.submit {
                var records = ByteBuffer()
                while records.readableBytes < ClientEventPublisher.backlogBytesMax {
                    guard shared.localEncoder().append(filler, to: &records) == nil else { return }
                }
                let batch = LocalBatch(publisher: ClientID(text: ""), records: records, receipt: nil)
                _ = shared.inboxes[0].offer(batch, bytesMax: Int.max, shared.mailboxes[0])
            }.get()
            let late = try await broker.connect("late")
            try await late.subscribe("other")
            try await first.eventLoop.submit {
                first.value.delivery.local.isStalled = false
                first.value.delivery.publishLocal()
            }.get()
            #expect(try await watcher.nextMessage().topic == "$SYS/clients/missed")
        }
    }
}
