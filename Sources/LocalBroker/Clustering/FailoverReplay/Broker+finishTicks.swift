import NIOCore

extension Broker {
    /// Returns when each shard has handled its mailbox and ended its current tick. By then, it has passed on its
    /// messages to its clients, the other shards and the links.
    package func finishTicks() async {
        for mailbox in self.shared.mailboxes {
            let _: Bool? = await self.shared.requests.request { respond in
                // The end of the tick is already scheduled, so it runs first.
                mailbox.post(.command { $0.eventLoop.execute { respond(true) } })
            }
        }
    }
}
