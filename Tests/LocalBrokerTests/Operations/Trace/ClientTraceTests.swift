import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("A trace of a client")
struct ClientTraceTests {
    private static func packet(_ size: Int) -> TracedPacket {
        TracedPacket(time: 0, direction: .toClient, type: "PUBLISH", size: size)
    }

    @Test("a client trace counts packets beyond its rate limit as missed, and keeps the others in order")
    func bounds() {
        let start = NIODeadline.uptimeNanoseconds(10_000_000_000)
        let trace = ClientTrace(now: start)
        for size in 1...(ClientTrace.rateMax + 50) { trace.add(Self.packet(size), now: start) }
        let part = trace.read(after: 0, now: start)
        #expect(part.packets.map(\.size) == Array(1...ClientTrace.partMax))
        let rest = trace.read(after: part.next, now: start)
        #expect(rest.packets.isEmpty && part.missed + rest.missed == 50)
        trace.add(Self.packet(7), now: start + .seconds(1))
        #expect(trace.read(after: rest.next, now: start).packets.map(\.size) == [7])
        #expect(trace.isWanted(now: start + .seconds(14)) && !trace.isWanted(now: start + .seconds(16)))
    }

    @Test("at the maximum number of client traces, a new trace is refused until an unread trace has timed out")
    func few() {
        let start = NIODeadline.uptimeNanoseconds(10_000_000_000)
        let traces = ClientTraces()
        #expect(!traces.isWanted)
        for number in 0..<ClientTraces.countMax { #expect(traces.open(ClientID(text: "\(number)"), now: start) != nil) }
        #expect(traces.isWanted && traces.open(ClientID(text: "x"), now: start) == nil)
        #expect(traces.open(ClientID(text: "x"), now: start + ClientTrace.pollTimeout)?.isNew == true)
    }

    @Test("a client trace records packets in both directions once it is started, even across a reconnect")
    func packets() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("c", isPersistent: true)
            let publisher = try await broker.connect("p")
            let begin = try #require(await broker.broker.trace("c", after: 0))
            #expect(begin.packets.isEmpty)
            try await client.subscribe("t", .atLeastOnce)
            try await publisher.publish("t", "hello", .atLeastOnce)
            try await client.expectMessage("t", "hello", .atLeastOnce)
            try await client.publish("u", "21.5", .atLeastOnce)
            var seen: [String] = []
            var next = begin.next
            func read() async throws -> [String] {
                let part = try #require(await broker.broker.trace("c", after: next))
                next = part.next
                seen += part.packets.map { packet in
                    let words = [packet.direction.rawValue, packet.type, packet.topic ?? packet.text ?? "-"]
                    return (words + [String(decoding: packet.payload, as: UTF8.self)]).joined(separator: " ")
                }
                return seen
            }
            let expected = [
                "in SUBSCRIBE t QoS 1 ", "out SUBACK 0x01 ", "out PUBLISH t hello", "in PUBACK - ",
                "in PUBLISH u 21.5", "out PUBACK - ",
            ]
            #expect(try await eventually { try await read().count >= expected.count })
            #expect(seen == expected)
            seen = []
            try await client.disconnect()
            let again = try await broker.reconnect("c")
            try await publisher.publish("t", "again")
            try await again.expectMessage("t", "again")
            #expect(try await eventually { try await read().contains("out PUBLISH t again") })
        }
    }
}
