import NIOEmbedded
import Synchronization
import Testing

@testable import DunlinClient

@Suite("The mailbox of a client", .timeLimit(.minutes(1)))
struct MailboxTests {
    @Test("posting 200,000 commands to a client's event loop, one at a time, does not overflow the stack")
    func wakes() {
        let loop = EmbeddedEventLoop()
        let mailbox = Mailbox(OfflineQueue(), on: loop)
        let count = Atomic(0)
        mailbox.setOnWake { count.add(1, ordering: .relaxed) }
        var commands: [Mailbox.Command] = []
        // A closure that grew with each wake-up would overflow the stack.
        for _ in 0..<200_000 {
            _ = mailbox.post(.call { _ in })
            loop.run()
            mailbox.take(into: &commands)
            mailbox.take(into: &commands)
        }
        #expect(count.load(ordering: .relaxed) == 200_000)
    }
}
