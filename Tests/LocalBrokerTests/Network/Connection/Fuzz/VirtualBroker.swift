import NIOCore
import NIOEmbedded
import Protocol
import Synchronization

@testable import LocalBroker

/// Shards on embedded event loops with virtual time, for single-threaded tests.
final class VirtualBroker {
    let loops: [EmbeddedEventLoop]
    let shared: BrokerShared
    let shards: [Shard]
    private let listener: ListenerContext
    private let wallClock: WallClock

    /// Advances with the first loop's time, plus an offset that tests can change.
    private final class WallClock: Sendable {
        let loop: EmbeddedEventLoop
        let offsetMilliseconds = Atomic<UInt64>(1_800_000_000_000)

        init(_ loop: EmbeddedEventLoop) { self.loop = loop }

        var milliseconds: UInt64 {
            self.offsetMilliseconds.load(ordering: .relaxed) + self.loop.now.uptimeNanoseconds / 1_000_000
        }
    }

    init(_ configuration: BrokerConfiguration, shardCount: Int) throws {
        let loops = (0..<shardCount).map { _ in EmbeddedEventLoop() }
        let wallClock = WallClock(loops[0])
        let shared = BrokerShared(
            configuration: configuration,
            access: try AccessControl(configuration),
            storage: nil,
            eventLoops: loops,
            clock: MonotonicClock(startMilliseconds: wallClock.milliseconds, at: loops[0].now),
            wallClock: { wallClock.milliseconds }
        )
        self.loops = loops
        self.shared = shared
        self.wallClock = wallClock
        self.shards = loops.enumerated().map { Shard(index: $0, eventLoop: $1, shared: shared) }
        self.listener = try ListenerContext(.init(host: "127.0.0.1", port: 1883), of: configuration)
        self.shards[0].awaitSecond()
    }

    /// The handler of a new connection; the test puts it into a channel of the shard's loop.
    func makeConnection(onShard index: Int) -> Connection {
        Connection(shard: self.shards[index], listener: self.listener)
    }

    /// Steps the wall clock forward.
    func setWallClock(ahead time: TimeAmount) {
        self.wallClock.offsetMilliseconds.add(UInt64(time.nanoseconds / 1_000_000), ordering: .relaxed)
    }

    /// The wall clock, in milliseconds since the Unix epoch.
    var wallMilliseconds: UInt64 { self.wallClock.milliseconds }

    /// Advances the time of all loops. Pass at most a second per call.
    func advance(_ time: TimeAmount) {
        for loop in self.loops { loop.advanceTime(by: time) }
    }

    /// Runs all pending work, including work that shards pass to each other.
    func settle() {
        for _ in 0..<6 {
            for loop in self.loops { loop.run() }
            _ = self.shared.routes.poll()
        }
    }
}

extension VirtualBroker {
    /// Opens a connection to the first shard without sending anything.
    func open(_ name: String) throws -> FuzzClient {
        try FuzzClient(
            number: 0,
            name: name,
            loop: self.loops[0],
            connection: self.makeConnection(onShard: 0),
            packetSizeMax: self.shared.configuration.maximumPacketSize
        )
    }

    /// Connects an MQTT 5 client, and sends `packets` right after its CONNECT.
    func connect(
        _ id: String,
        _ packets: Packet...,
        will: Will? = nil,
        keepAlive: UInt16 = 0,
        expiry: UInt32 = 0
    ) throws -> FuzzClient {
        let client = try self.open(id)
        var connect = Connect.test(id, .v5, will: will, keepAlive: keepAlive)
        connect.properties.sessionExpiryInterval = expiry
        try client.send([.connect(connect)] + packets)
        self.pass(.zero)
        client.receive()
        return client
    }

    /// Advances the time, and runs all work that becomes due.
    func pass(_ time: TimeAmount) {
        var left = time
        while left > .seconds(1) {
            self.advance(.seconds(1))
            self.settle()
            left = left - .seconds(1)
        }
        self.advance(left)
        self.settle()
    }
}

extension FuzzClient {
    func send(_ packets: [Packet]) throws {
        var bytes = ByteBuffer()
        for packet in packets { try packet.encode(into: &bytes, version: .v5) }
        self.send(Array(bytes.readableBytesView))
    }
}
