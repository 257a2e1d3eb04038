import NIOCore
import NIOEmbedded
import TestSupport
import Testing

@testable import LocalBroker

@Suite("A shard's inbox for the application's messages")
struct LocalInboxTests {
    /// The test never runs this mailbox's loop.
    private let mailbox = ShardMailbox(eventLoop: NIOAsyncTestingEventLoop())

    private func batch(_ text: String, _ publisher: String = "", count: Int = 1, waits: Bool = false) -> LocalBatch {
        LocalBatch(
            publisher: ClientID(text: publisher),
            records: ByteBuffer(repeating: text.utf8.first ?? 0, count: count),
            receipt: waits ? LocalReceipt() : nil
        )
    }

    private func rest(_ inbox: LocalInbox) -> [String] {
        var texts: [String] = []
        while let batch = inbox.next() {
            texts.append("\(batch.publisher.text):\(String(buffer: batch.records))")
        }
        return texts
    }

    @Test("a shard's inbox merges consecutive batches from one in-process publisher, unless a caller awaits the result")
    func joining() async {
        let inbox = LocalInbox()
        for (text, publisher, waits) in [
            ("a", "p", false), ("b", "p", false), ("c", "q", false), ("d", "p", false), ("e", "p", true),
            ("f", "p", false),
        ] {
            #expect(await inbox.submit(self.batch(text, publisher, waits: waits), self.mailbox))
        }
        #expect(self.rest(inbox) == ["p:ab", "q:c", "p:d", "p:e", "p:f"])
    }

    @Test("in-process publishers wait while a shard's inbox is full, and then resume in order")
    func bound() async throws {
        let inbox = LocalInbox()
        #expect(await inbox.submit(self.batch("a", count: LocalInbox.bytesMax), self.mailbox))
        let submitted = TestCounter()
        try await withThrowingTaskGroup { group in
            for (index, text) in ["b", "c"].enumerated() {
                group.addTask {
                    #expect(await inbox.submit(self.batch(text, "\(index)"), self.mailbox))
                    submitted.add()
                }
                try await eventually("a publisher waits") { inbox.waitingCount == index + 1 }
            }
            #expect(submitted.count == 0)
            #expect(inbox.next()?.records.readableBytes == LocalInbox.bytesMax)
            try await group.waitForAll()
            #expect(self.rest(inbox) == ["0:b", "1:c"])
        }
    }

    @Test("a shard's closed inbox refuses waiting and new publishers, but keeps the batches that it accepted")
    func closed() async throws {
        let inbox = LocalInbox()
        #expect(await inbox.submit(self.batch("a", count: LocalInbox.bytesMax), self.mailbox))
        async let waiting = inbox.submit(self.batch("b"), self.mailbox)
        try await eventually("a publisher waits") { inbox.waitingCount == 1 }
        inbox.close()
        #expect(await !waiting)
        #expect(await !inbox.submit(self.batch("c"), self.mailbox))
        #expect(!inbox.post(to: self.mailbox) { _ in })
        #expect(inbox.next()?.records.readableBytes == LocalInbox.bytesMax)
        #expect(inbox.next() == nil)
    }
}
