import NIOCore
import Protocol
import Testing

@testable import LocalBroker

@Suite("The event buffer")
struct EventBufferTests {
    private static func all(_ buffer: inout EventBuffer) -> [String] {
        var lines: [String] = []
        while let event = buffer.next() {
            if case .retained(let topic) = event { lines.append(topic) } else { lines.append("\(event)") }
        }
        return lines
    }

    private static func add(_ numbers: ClosedRange<Int>, to buffer: inout EventBuffer) {
        for number in numbers { buffer.add(.retained("\(number)")) }
    }

    @Test("an event buffer returns events in order, and drops none while it has room")
    func order() {
        var buffer = EventBuffer(FeedBuffer(count: 3))
        Self.add(1...3, to: &buffer)
        #expect(Self.all(&buffer) == ["1", "2", "3"])
        Self.add(4...6, to: &buffer)
        #expect(Self.all(&buffer) == ["4", "5", "6"])
        #expect(buffer.next() == nil)
    }

    @Test(
        "by default, a full event buffer drops its oldest events and tells the reader how many were dropped",
        arguments: [FeedBuffer.WhenFull.dropOldest, .slowPublishers]
    )
    func oldest(whenFull: FeedBuffer.WhenFull) {
        var buffer = EventBuffer(FeedBuffer(count: 3, whenFull: whenFull))
        Self.add(1...5, to: &buffer)
        #expect(Self.all(&buffer) == ["missed: 2", "3", "4", "5"])
        Self.add(6...6, to: &buffer)
        #expect(Self.all(&buffer) == ["6"])
    }

    @Test("with dropNewest, a full event buffer drops new events and tells the reader how many were dropped")
    func newest() {
        var buffer = EventBuffer(FeedBuffer(count: 2, whenFull: .dropNewest))
        Self.add(1...5, to: &buffer)
        #expect(buffer.next()?.description == "retained: 1")
        Self.add(6...7, to: &buffer)
        #expect(Self.all(&buffer) == ["2", "missed: 3", "6", "missed: 1"])
    }

    @Test("an event buffer drops events beyond its byte limit, but always holds one event of any size")
    func bytes() {
        var buffer = EventBuffer(FeedBuffer(bytes: 1000))
        let message = Message("t", ByteBuffer(repeating: 0, count: 600))
        buffer.add(.published(message, by: "a"))
        buffer.add(.published(message, by: "b"))
        #expect(Self.all(&buffer) == ["missed: 1", "published: t by b"])
        buffer.add(.published(Message("t", ByteBuffer(repeating: 0, count: 5000)), by: "c"))
        #expect(Self.all(&buffer) == ["published: t by c"])
        Self.add(1...3, to: &buffer)
        #expect(Self.all(&buffer) == ["1", "2", "3"])
    }

    @Test("an event buffer of size 0 still holds the newest event")
    func none() {
        var buffer = EventBuffer(FeedBuffer(count: 0, bytes: 0))
        Self.add(1...3, to: &buffer)
        #expect(Self.all(&buffer) == ["missed: 2", "3"])
    }

    @Test("the memory size of a connect event includes the will and properties of the client's CONNECT")
    func memory() {
        var connect = Connect(version: .v5, clientIdentifier: "a")
        connect.will = Will(topic: "t", payload: [UInt8](repeating: 0, count: 10_000))
        connect.properties.userProperties = [UserProperty("n", String(repeating: "x", count: 20_000))]
        let event = BrokerEvent.connected(ClientInfo(clientID: "a", connect: connect))
        #expect((30_000..<31_000).contains(event.memory))
    }
}
