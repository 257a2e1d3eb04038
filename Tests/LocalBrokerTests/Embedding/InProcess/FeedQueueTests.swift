import NIOCore
import Testing

@testable import LocalBroker

@Suite("The queue of an in-process subscriber")
struct FeedQueueTests {
    private static func append(_ texts: [String], to queue: inout FeedQueue) {
        var batch = ByteBuffer()
        for text in texts {
            batch.writeInteger(UInt32(text.utf8.count))
            batch.writeString(text)
        }
        queue.append(batch, count: texts.count)
    }

    private static func rest(_ queue: inout FeedQueue) -> [String] {
        var texts: [String] = []
        while let record = queue.popFirst() { texts.append(String(buffer: record)) }
        return texts
    }

    @Test("an in-process subscriber's queue returns records in order, across batches")
    func order() {
        var queue = FeedQueue(FeedBuffer())
        Self.append(["a", "bb"], to: &queue)
        Self.append(["", "c"], to: &queue)
        #expect(queue.popFirst().map { String(buffer: $0) } == "a")
        #expect(queue.count == 3 && queue.bytes == 3)
        Self.append(["d"], to: &queue)
        #expect(Self.rest(&queue) == ["bb", "", "c", "d"])
        #expect(queue.count == 0 && queue.bytes == 0 && queue.missed == 0)
    }

    @Test(
        "an in-process subscriber's full queue drops and counts the oldest or newest records, as configured",
        arguments: [
            (FeedBuffer(count: 3), ["c", "dddd", "e"]),
            (FeedBuffer(count: 3, whenFull: .slowPublishers), ["c", "dddd", "e"]),
            (FeedBuffer(count: 3, whenFull: .dropNewest), ["a", "b", "c"]),
            (FeedBuffer(bytes: 5), ["dddd", "e"]),
            (FeedBuffer(bytes: 5, whenFull: .dropNewest), ["a", "b", "c"]),
        ]
    )
    func limits(_ limits: FeedBuffer, _ left: [String]) {
        for batches in [[["a", "b", "c", "dddd", "e"]], [["a", "b"], ["c"], ["dddd", "e"]]] {
            var queue = FeedQueue(limits)
            for batch in batches { Self.append(batch, to: &queue) }
            #expect(queue.missed == 5 - left.count)
            #expect(queue.count == left.count && queue.bytes == left.joined().utf8.count)
            #expect(Self.rest(&queue) == left)
        }
    }

    @Test("an in-process subscriber's queue holds a message larger than its byte limit only as its sole message")
    func large() {
        for whenFull in [FeedBuffer.WhenFull.dropOldest, .dropNewest] {
            var queue = FeedQueue(FeedBuffer(bytes: 3, whenFull: whenFull))
            Self.append(["large"], to: &queue)
            #expect(queue.count == 1)
            Self.append(["x"], to: &queue)
            #expect(Self.rest(&queue) == [whenFull == .dropNewest ? "large" : "x"])
        }
    }
}
