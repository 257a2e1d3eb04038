package import NIOCore
import NIOPosix
import Synchronization

extension Broker {
    /// Creates a promoted replica: a second broker in this process, with the sessions of a failed primary. It has no
    /// listeners, and keeps the sessions until other nodes claim them.
    ///
    /// - Parameters:
    ///   - name: the name by which peers know the promoted replica.
    ///   - storage: the replica of the primary's storage. The new broker modifies it, and closes it when it stops.
    ///   - nowMilliseconds: the current time on the primary's clock for message expiry.
    ///   - willsHeldSeconds: how long wills may be postponed, since the primary may still be serving their clients.
    ///   - epoch: the primary's boot epoch.
    ///   - freed: when the clients' QoS 2 packet identifiers became free, as seen by the replica.
    ///   - batch: the last batch in the replica.
    ///   - rank: how many of the primary's replica nodes come before this one.
    ///   - lastContact: when the replica last heard from the primary; nil if that is not known.
    package func makePromotedReplica(
        name: String,
        storage: any Storage,
        nowMilliseconds: UInt64,
        willsHeldSeconds: UInt32,
        epoch: UInt64,
        freed: FreedIdentifiers,
        batch: UInt64 = 0,
        rank: Int = 0,
        lastContact: NIODeadline? = nil
    ) async throws -> Broker {
        // Check for free file descriptors first, because NIO traps if it cannot create an event loop. The new broker
        // also needs descriptors for a listener and links.
        guard FileDescriptors.areAvailable(32) else { throw StorageError.failed(reason: "too many open files") }
        let clock = StoredClock(.now, monotonicMilliseconds: nowMilliseconds)
        try await storage.write([.put(.setting(clock.setting))], isDurable: false)
        let failedPrimaries = freed.failedPrimaries(epoch)
        let promoted: Broker = try await Broker.make(
            configuration: self.promotedReplicaConfiguration(
                name,
                storage,
                willsHeldSeconds,
                failedPrimaries,
                batch: batch,
                rank: rank,
                lastContact: lastContact
            )
        )
        failedPrimaries.releaseSessions()
        promoted.reportDiscards(to: self)
        return promoted
    }

    /// Stops a promoted replica and frees its memory. Nothing may use it afterwards.
    package func stopAndRelease() async {
        // @unchecked Sendable is safe because the shard is used only after its event loop's thread has ended.
        struct StoppedShard: @unchecked Sendable {
            let shard: Shard
        }
        // A simulated loop can still run tasks after it is shut down.
        let hasThread: Bool = self.group is MultiThreadedEventLoopGroup
        let stopped: StoppedShard? =
            hasThread ? try? await self.linkLoop.submit { StoppedShard(shard: self.linkShard) }.get() : nil
        await self.stop()
        guard let stopped else { return }
        stopped.shard.release()
        self.shared.routes.removeCallbacks()
        self.shared.observer.withLock { $0 = nil }
        self.shared.sessionClaims.withLock { $0 = nil }
        // Return free memory to the system, because each failover leaves freed pages in different parts of the heap.
        ProcessMemory.trim()
    }

    /// The number of wills that a promoted replica has published. It has only one shard. Must be read on the link loop.
    package var willCount: UInt64 { self.linkShard.willStore.publishedCount }

    /// How many messages a promoted replica has stored since its promotion. Must be read on the link loop.
    package var storedMessageCount: UInt64 { self.linkShard.pending.messageCount }

    /// The number of a promoted replica's sessions, without those of bridges. Must be read on the link loop.
    package var clientSessionCount: Int { self.linkShard.sessions.values.count { !$0.isBridge } }

    /// Whether a promoted replica has unpublished wills. Must be read on the link loop.
    package var hasWills: Bool {
        self.linkShard.willStore.hasOrphans || self.linkShard.sessions.values.contains { $0.delayedWill != nil }
    }

    /// The configuration of a promoted replica, which inherits this broker's limits.
    func promotedReplicaConfiguration(
        _ name: String,
        _ storage: any Storage,
        _ willsHeldSeconds: UInt32,
        _ failedPrimaries: FailedPrimaries,
        batch: UInt64 = 0,
        rank: Int = 0,
        lastContact: NIODeadline? = nil
    ) -> BrokerConfiguration {
        var configuration = self.shared.current.withLock { $0 }
        configuration.listeners = []
        configuration.shards = 1
        configuration.name = name
        configuration.storage = .custom(storage)
        configuration.writeDelay = .zero
        configuration.access = AccessConfiguration()
        configuration.memoryMark = .off
        configuration.systemInterval = .zero
        configuration.promotion = PromotionSettings(
            rank: rank,
            willsHeldSeconds: willsHeldSeconds,
            failedPrimaries: failedPrimaries,
            batch: batch,
            unconfirmedDowntime: lastContact == nil ? self.shared.downtime.unconfirmedMilliseconds : 0,
            lastContactStamp: lastContact.map { contact in
                let elapsed = UInt64(max(0, (self.linkLoop.now - contact).nanoseconds / 1_000_000))
                return HybridTimestamp(milliseconds: max(self.shared.wallClock(), elapsed) - elapsed).rawValue
            },
            hasDisk: self.shared.storage?.space != nil,
            mixesAnonymousClientsAndUsers: self.shared.configuration.mixesAnonymousClientsAndUsers,
            bridges: self.shared.bridges,
            access: OfflineAccess(self.shared.access, isPromoted: true, lastContact: lastContact),
            host: self.shared.mailboxes[Shard.linkShard]
        )
        return configuration
    }
}

/// The settings that are specific to a promoted replica.
struct PromotionSettings: Sendable {
    /// The uncertainty of the failed primary's clock, in milliseconds. Stored sessions are backdated by this much, so
    /// that they do not count as newer than a session that the client has since created on another node.
    static let clockError: Int64 = 5_000

    /// How many of the primary's replicas come before this one.
    var rank: Int
    /// The longest postponement of wills, unless `BrokerConfiguration.failoverWillDelay` is set; 0 for none.
    var willsHeldSeconds: UInt32
    /// The data by which each session recognizes its client's retransmitted QoS 2 messages. A session takes its part of
    /// the data along when it migrates.
    var failedPrimaries: FailedPrimaries
    /// The last batch in the replica.
    var batch: UInt64 = 0
    /// The host's unconfirmed downtime in milliseconds, if the replica dates from before the host's boot.
    var unconfirmedDowntime: UInt64 = 0
    /// When the replica last heard from the primary, by the host's clock; nil if that is not known.
    var lastContactStamp: UInt64?
    /// The replica is in a data directory.
    var hasDisk: Bool = false
    /// The host's value of this property of `BrokerConfiguration`.
    var mixesAnonymousClientsAndUsers: Bool = false
    /// The host broker's bridge registry, which is shared so that reloads also apply to the promoted replica.
    var bridges: BridgeRegistry?
    /// Checks the permissions of offline sessions. Nil if the host broker has no users.
    var access: OfflineAccess?
    /// A shard of the broker that adopts the sessions.
    var host: ShardMailbox
}
