import NIOCore

/// How a publisher's shard learns that its messages are safe for the sessions of another shard.
enum StorageTie: Sendable {
    /// Both shards' changes are written in one transaction.
    case group(StorageGroup)
    /// The receiving shard reports when each delivery is stored or acknowledged, and so may defer them.
    case confirmation(NIOLoopBound<StoragePromise>, skipsWriteDelay: Bool)
}

extension Shard {
    /// Ties this shard's writes to the sender's. Call it in the tick that delivers the sender's messages.
    func honor(_ tie: StorageTie, of sender: Int) {
        switch tie {
        case .group(let group): self.journal.join(group)
        case .confirmation(let waiting, let skipsWriteDelay):
            if skipsWriteDelay { self.journal.skipWriteDelay() }
            let promise: StoragePromise = self.journal.awaitStorage()
            promise.peerWaits += 1
            promise.afterwards.append {
                let isStored: Bool = promise.outcome == .stored
                self.shared.mailboxes[sender].post(.command { _ in waiting.value.onShardConfirmed(isStored: isStored) })
            }
        }
    }
}
