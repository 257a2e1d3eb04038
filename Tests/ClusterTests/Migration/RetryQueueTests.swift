import NIOCore
import NIOEmbedded
import NIOPosix
import Testing

@testable import Cluster

@Suite("Retries on an event loop")
struct RetryQueueTests {
    @Test("a retry queue runs its steps in order, a limited number in each round")
    func rounds() {
        let loop = EmbeddedEventLoop()
        let queue = RetryQueue<Int>(loop: loop, pause: .milliseconds(2), stepsPerRound: 2)
        var done: [Int] = []
        for number in 0..<5 { queue.add(number, since: loop.now) { done.append(number) } }
        for expected in [2, 4, 5, 5] {
            loop.advanceTime(by: .milliseconds(2))
            #expect(done == Array(0..<expected))
        }
    }

    @Test("a retry queue slows a step that keeps failing to one attempt a second, without delaying a new step")
    func backoff() {
        let loop = EmbeddedEventLoop()
        let queue = RetryQueue<String>(loop: loop, pause: .milliseconds(10), stepsPerRound: 8)
        let start = loop.now
        var attempts = 0
        var isDone = false
        func step() {
            attempts += 1
            if !isDone { queue.add("old", since: start, step) }
        }
        for _ in 0..<5 { step() }
        loop.advanceTime(by: .seconds(60))
        attempts = 0
        loop.advanceTime(by: .seconds(60))
        #expect(attempts == 60)
        queue.add("new", since: loop.now) { isDone = true }
        loop.advanceTime(by: .milliseconds(10))
        #expect(isDone)
        loop.advanceTime(by: .seconds(1))
    }

    @Test("an event loop still accepts a connection while its retry queue has a thousand slow steps")
    func sockets() async throws {
        let group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
        let loop = group.next()
        let isAccepted = NIOLoopBoundBox.makeBoxSendingValue(false, eventLoop: loop)
        let server = try await ServerBootstrap(group: loop).childChannelInitializer { channel in
            isAccepted.value = true
            return channel.close()
        }.bind(host: "127.0.0.1", port: 0).get()
        let address = try #require(server.localAddress)
        let servedInTime = loop.makePromise(of: Bool.self)
        loop.execute {
            let queue = RetryQueue<Int>(loop: loop, pause: .milliseconds(2), stepsPerRound: 8)
            var steps = 0
            func step() {
                steps += 1
                if steps == 1 { _ = ClientBootstrap(group: loop).connect(to: address) }
                guard !isAccepted.value, steps < 20_000 else { return servedInTime.succeed(isAccepted.value) }
                let end = loop.now + .microseconds(100)
                while loop.now < end {}
                queue.add(steps, since: loop.now, step)
            }
            for number in 0..<1_000 { queue.add(-number, since: loop.now, step) }
        }
        #expect(try await servedInTime.futureResult.get())
        try await group.shutdownGracefully()
    }
}
