package import NIOCore
import NIOPosix
import Synchronization

extension Broker {
    /// Makes another broker in this process, with the sessions of a dead node. It has no listeners: its sessions stay
    /// until other nodes claim them.
    ///
    /// - Parameters:
    ///   - name: by which peers know it.
    ///   - storage: what the node had stored. The new broker changes it, and closes it when it stops.
    ///   - nowMilliseconds: what the node's clock for message expiry shows now.
    ///   - willsHeldSeconds: how much later its wills are due, as the node may be alive, with its clients.
    ///   - epoch: the node's boot epoch.
    ///   - freed: what became free in the storage.
    ///   - batch: the last batch in the replica.
    ///   - turn: how many of the node's backups come before this one.
    ///   - lastContact: when the replica last heard from the node; nil if that is not known.
    package func makeStandIn(
        name: String,
        storage: any Storage,
        nowMilliseconds: UInt64,
        willsHeldSeconds: UInt32,
        epoch: UInt64,
        freed: FreedIdentifiers,
        batch: UInt64 = 0,
        turn: Int = 0,
        lastContact: NIODeadline? = nil
    ) async throws -> Broker {
        // NIO traps if it cannot create an event loop, and the new broker also needs a listener and links.
        guard FileDescriptors.areAvailable(32) else { throw StorageError.failed(reason: "too many open files") }
        let clock = StoredClock(.now, steadyMilliseconds: nowMilliseconds)
        try await storage.write([.put(.setting(clock.setting))], isDurable: false)
        let former = freed.formerNodes(epoch)
        let promoted: Broker = try await Broker.make(
            configuration: self.standInConfiguration(
                name,
                storage,
                willsHeldSeconds,
                former,
                batch: batch,
                turn: turn,
                lastContact: lastContact
            )
        )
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
        // Each failover leaves freed pages in other parts of the heap.
        ProcessMemory.trim()
    }

    /// How many wills a stand-in has published: it has only one shard. On the link loop.
    package var willCount: UInt64 { self.linkShard.willStore.publishedCount }

    /// How many messages a promoted replica has stored since its promotion. On the link loop.
    package var storedMessageCount: UInt64 { self.linkShard.journal.messageCount }

    /// Whether a stand-in has wills that are not published yet. On the link loop.
    package var hasWills: Bool {
        self.linkShard.willStore.hasOrphans || self.linkShard.sessions.values.contains { $0.delayedWill != nil }
    }

    /// The limits are this broker's.
    func standInConfiguration(
        _ name: String,
        _ storage: any Storage,
        _ willsHeldSeconds: UInt32,
        _ former: FormerNodes,
        batch: UInt64 = 0,
        turn: Int = 0,
        lastContact: NIODeadline? = nil
    ) -> BrokerConfiguration {
        var configuration = self.shared.current.withLock { $0 }
        configuration.listeners = []
        configuration.shards = 1
        configuration.name = name
        configuration.storage = .custom(storage)
        configuration.writeDelayMilliseconds = 0
        configuration.access = AccessConfiguration()
        configuration.memoryMark = .off
        configuration.systemIntervalSeconds = 0
        configuration.standsIn = StandInSettings(
            turn: turn,
            willsHeldSeconds: willsHeldSeconds,
            former: former,
            batch: batch,
            unconfirmedDowntime: lastContact == nil ? self.shared.downtime.unconfirmedMilliseconds : 0,
            lastContactStamp: lastContact.map { contact in
                let silence = UInt64(max(0, (self.linkLoop.now - contact).nanoseconds / 1_000_000))
                return HybridTimestamp(milliseconds: max(self.shared.wallClock(), silence) - silence).rawValue
            },
            hasDisk: self.shared.storage?.space != nil,
            bridges: self.shared.bridges,
            access: OfflineAccess(self.shared.access, isPromoted: true, lastContact: lastContact),
            host: self.shared.mailboxes[Shard.linkShard]
        )
        return configuration
    }
}

/// What is different in a broker that stands in for a dead node.
struct StandInSettings: Sendable {
    /// The dead node's clock is known only so well, in milliseconds. A client may already have connected to another node,
    /// and no session here may count as newer than the one that it has there.
    static let clockError: Int64 = 5_000

    /// How many of the primary's replicas come before this one.
    var turn: Int
    /// The longest postponement of wills, unless `BrokerConfiguration.failoverWillDelaySeconds` is set; 0 for none.
    var willsHeldSeconds: UInt32
    /// What its sessions take along.
    var former: FormerNodes
    /// The last batch in the replica.
    var batch: UInt64 = 0
    /// The host's, in milliseconds, if the replica is from before its boot.
    var unconfirmedDowntime: UInt64 = 0
    /// When the replica last heard from the primary, by the host's clock; nil if that is not known.
    var lastContactStamp: UInt64?
    /// The replica is in a data directory.
    var hasDisk: Bool = false
    /// The host's, so that reloads apply here too.
    var bridges: BridgeRegistry?
    /// Nil if the host has no users.
    var access: OfflineAccess?
    /// A shard of the broker that adopts the sessions.
    var host: ShardMailbox
}
