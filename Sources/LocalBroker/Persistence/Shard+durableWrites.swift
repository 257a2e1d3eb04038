extension Shard {
    /// Like `whenStored`, but also waits until the changes would survive a power loss on this node, regardless of the
    /// sync setting. Requires a storage.
    func whenDurable(_ body: @escaping () -> Void) {
        // The changes may have to wait for disk space or for other shards, so an earlier sync could miss them.
        self.journal.whenStored {
            self.shared.storage?.requestSync()
            self.journal.whenStored(body)
        }
    }
}
