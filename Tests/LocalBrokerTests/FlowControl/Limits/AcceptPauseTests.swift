import Logging
import NIOCore
import NIOPosix
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

@Suite("A listener that runs out of file descriptors")
struct AcceptPauseTests {
    @Test("if accept() fails for lack of a resource, the error names the resource and the limit to raise")
    func shortages() {
        #expect(AcceptShortage(EMFILE) == .filesOfProcess)
        #expect(AcceptShortage(ENFILE) == .filesOfSystem)
        #expect(AcceptShortage(ENOMEM) == .memory)
        // An aborted connection is not a shortage, so accepting can continue.
        #expect(AcceptShortage(ECONNABORTED) == nil)
        #expect(AcceptShortage.filesOfProcess.text.contains("ulimit -n"))
        #expect(AcceptShortage.filesOfSystem.text.contains("fs.file-max"))
    }

    @Test("a file descriptor shortage counts as new only if the previous one was more than a minute ago")
    func once() {
        let begin = NIODeadline.uptimeNanoseconds(0) + .seconds(100)
        #expect(AcceptShortage.isNew(after: nil, now: begin))
        #expect(!AcceptShortage.isNew(after: begin, now: begin + .seconds(60)))
        #expect(AcceptShortage.isNew(after: begin, now: begin + .seconds(61)))
    }

    @Test("a listener that runs out of file descriptors pauses, and then accepts the waiting client")
    func rest() async throws {
        let accepted = Mutex(0)
        let group = MultiThreadedEventLoopGroup.singleton
        let listener = try await ServerBootstrap(group: group.next())
            .serverChannelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try AcceptPause.add(to: channel, leaving: .clients, logger: Logger(label: "test"))
                }
            }
            .childChannelInitializer { channel in
                channel.eventLoop.makeCompletedFuture { accepted.withLock { $0 += 1 } }
            }
            .bind(host: "127.0.0.1", port: 0).get()
        let address = try #require(listener.localAddress)
        let isReading = try await listener.eventLoop.submit {
            listener.pipeline.fireErrorCaught(IOError(errnoCode: EMFILE, reason: "accept"))
            // Several errors can occur before the pause takes effect.
            listener.pipeline.fireErrorCaught(IOError(errnoCode: EMFILE, reason: "accept"))
            return try listener.syncOptions?.getOption(.autoRead)
        }.get()
        #expect(isReading == false)
        let client = try await ClientBootstrap(group: group).connect(to: address).get()
        #expect(try await eventually { accepted.withLock { $0 } == 1 })
        #expect(try await listener.getOption(.autoRead).get())
        try await client.close()
        try await listener.close()
    }
}
