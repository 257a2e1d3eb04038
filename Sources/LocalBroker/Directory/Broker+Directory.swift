import NIOConcurrencyHelpers

extension Broker {
    /// The users, roles and bans that this broker enforces.
    package var directory: SharedDirectory { self.shared.access.directory.contents }

    /// Applies changed records to existing clients and sessions, and returns when all shards have done so. It does not
    /// wait for storage. Call it after every update of `directory`, including the initial load.
    package func directoryDidChange(_ keys: some Sequence<DirectoryKey>) async {
        let impact: DirectoryImpact = self.shared.access.directory.onChanged(keys)
        guard impact.affectsRights || impact.hasBans else { return }
        let remaining: NIOLockedValueBox<Int> = NIOLockedValueBox(self.shared.shardCount)
        _ = await self.shared.questions.ask { (answer: @escaping @Sendable (Bool) -> Void) in
            let sweep: DirectorySweep = DirectorySweep(impact: impact) {
                let isLast: Bool = remaining.withLockedValue { (count: inout Int) -> Bool in
                    count -= 1
                    return count == 0
                }
                if isLast { answer(true) }
            }
            for mailbox in self.shared.mailboxes { mailbox.post(.command { sweep.start(on: $0) }) }
        }
    }
}
