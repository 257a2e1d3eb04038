import NIOCore
import Synchronization

/// The packets of a traced client since the previous request.
package struct TracePart: Sendable {
    package var packets: [TracedPacket] = []
    /// The cursor for the next request.
    package var next: UInt64 = 0
    /// The number of packets omitted because there were too many.
    package var missed: UInt64 = 0
}

/// Records the packets between a client and this node, for as long as the trace is polled. It is thread-safe.
final class ClientTrace: Sendable {
    private struct State {
        var packets: [(number: UInt64, packet: TracedPacket)] = []
        /// The number of the latest packet, whether or not it was recorded.
        var last: UInt64 = 0
        var polledAt: NIODeadline
        /// The current second, and the number of packets that may still be recorded in it.
        var second: UInt64 = 0
        var left = 0
    }

    /// The trace ends if it is not polled for this long.
    static let pollTimeout = TimeAmount.seconds(15)
    /// The maximum numbers of packets recorded per second, kept, and returned per request.
    static let rateMax = 200
    static let keptMax = 1000
    static let partMax = 200

    private let state: Mutex<State>

    init(now: NIODeadline) {
        self.state = Mutex(State(polledAt: now))
    }

    func isWanted(now: NIODeadline) -> Bool { self.state.withLock { now - $0.polledAt < Self.pollTimeout } }

    func add(_ packet: TracedPacket, now: NIODeadline) {
        self.state.withLock { state in
            state.last += 1
            let second = now.uptimeNanoseconds / 1_000_000_000
            if state.second != second { (state.second, state.left) = (second, Self.rateMax) }
            guard state.left > 0 else { return }
            state.left -= 1
            state.packets.append((state.last, packet))
            if state.packets.count > Self.keptMax { state.packets.removeFirst(Self.keptMax / 2) }
        }
    }

    /// - Parameter number: `next` of the previous part; 0 for the first.
    func read(after number: UInt64, now: NIODeadline) -> TracePart {
        self.state.withLock { state in
            state.polledAt = now
            // The cursor may belong to an earlier trace.
            let number = number > state.last ? 0 : number
            let found = state.packets.drop { $0.number <= number }.prefix(Self.partMax)
            let next = found.count == Self.partMax ? found.last?.number ?? number : state.last
            return TracePart(packets: found.map(\.packet), next: next, missed: next - number - UInt64(found.count))
        }
    }
}

/// This node's traces, by client. It is thread-safe.
final class ClientTraces: Sendable {
    static let countMax = 4

    /// The number of traces. It is read without the lock whenever a client connects.
    private let count = Atomic(0)
    private let traces = Mutex<[ClientID: ClientTrace]>([:])

    var isWanted: Bool { self.count.load(ordering: .relaxed) > 0 }

    subscript(_ client: ClientID) -> ClientTrace? { self.traces.withLock { $0[client] } }

    /// The trace of a client, and whether it is new; nil if there are too many.
    func open(_ client: ClientID, now: NIODeadline) -> (trace: ClientTrace, isNew: Bool)? {
        self.traces.withLock { traces in
            traces = traces.filter { $0.value.isWanted(now: now) }
            defer { self.count.store(traces.count, ordering: .relaxed) }
            if let trace = traces[client] { return (trace, false) }
            guard traces.count < Self.countMax else { return nil }
            let trace = ClientTrace(now: now)
            traces[client] = trace
            return (trace, true)
        }
    }
}
