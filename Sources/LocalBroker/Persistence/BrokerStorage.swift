import DunlinClusterTypes
import Logging
import NIOConcurrencyHelpers
import NIOCore
import Support
import Synchronization

/// Where a broker stores what must outlive its process.
public enum StorageChoice: Sendable {
    /// Nothing is stored.
    case none
    /// The broker stores its data in this directory, which is created if necessary.
    case directory(String)
    /// The broker stores its data in the application's own storage, and closes that storage when it stops.
    case custom(any Storage)
}

/// Identifies a broker, and each start of it.
package struct BrokerIdentity: Sendable, Equatable {
    /// The name by which other nodes know the broker.
    package var name: String
    /// Increases with each start, provided that it can be stored, and is never below the wall clock at the start, in
    /// milliseconds.
    package var bootEpoch: UInt64

    /// Creates the identity of a broker that starts for the first time.
    init(_ configuration: BrokerConfiguration, nowMilliseconds: UInt64) {
        self.name = configuration.name ?? configuration.defaultName
        self.bootEpoch = nowMilliseconds
    }

    /// Derives the boot epoch of this start from the last stored one.
    ///
    /// - Parameter isStored: whether the new epoch can be stored. If not, the next start may find the same last epoch
    ///   and a wall clock that is behind. The machine's uptime is then added, so that the two epochs differ.
    static func bootEpoch(after last: UInt64, at now: ClockReading, isStored: Bool = true) -> UInt64 {
        let distance = isStored ? 1 : 1 + now.uptime.uptimeNanoseconds / 1_000_000
        let (next, isOver) = last.addingReportingOverflow(distance)
        return max(now.wallMilliseconds, isOver ? .max : next)
    }
}

/// A broker's storage, from opening to closing.
struct BrokerStorage: Sendable {
    private static let bootEpochName = "incarnation"
    private static let nameName = "name"
    private static let sessionsName = "sessions"
    /// How many peer positions are kept after a restart. Only the newest are kept, because nodes can be replaced
    /// indefinitely.
    private static let peerPositionsMax = 256
    /// How many values are read at a time.
    private static let pageCount = 1000
    /// How many deliveries have their messages read at a time. Reading across sessions is faster, because messages that
    /// arrived together are stored together.
    private static let lookupCount = 20_000

    private let storage: any Storage
    let writer: StorageWriter
    let identity: BrokerIdentity
    /// Continues the clock of the previous process.
    let clock: MonotonicClock
    let downtime: Downtime
    let outages: Outages
    /// The position that the previous process had reached in each peer's stream.
    let peerPositions: [PeerPosition]
    /// The cluster members that the previous process knew.
    let knownMembers: [KnownMember]
    /// The restrictions that were stored at startup.
    private let restrictions: Restrictions
    let membership: StoredMembership
    let directoryID: DataDirectoryID?
    /// The folders with retired data that existed at startup.
    let retiredFolders: [String]
    /// The temporary bans that were stored at the start.
    let temporaryBans: [StoredTemporaryBan]
    /// The number of the last replication batch that an earlier process has stored; 0 for none.
    let lastBatch: UInt64
    let hadReplicas: Bool
    /// Whether any users, roles or bans were stored at the start.
    let hasDirectory: Bool
    /// The boot epoch of the last process that loaded the sessions, and its last batch. The position is nil if no
    /// replica can have everything that the process stored.
    let lastBootEpoch: UInt64
    let lastPosition: BatchPosition?
    /// How much memory one session's queued messages may take.
    let queueMemoryBytes: Int
    /// The database has been repaired, and no replica has been in sync since. Another node may have the data that was
    /// lost.
    let isIncomplete: Bool
    /// The last corruption that was found in this database, or in a replica in the same data directory.
    let corruption: NIOLockedValueBox<SQLiteStorage.Corruption?>

    var status: StorageStatus {
        let health: StorageHealth = (self.storage as? SQLiteStorage)?.health ?? .working
        return StorageStatus(
            isFailing: self.writer.isFailing || health != .working,
            statistics: self.writer.statistics,
            corruption: self.corruption.withLockedValue { $0 },
            health: health
        )
    }

    /// The storage statistics for `$SYS`.
    var systemTopicValues: [(name: String, value: Int)] {
        let status = self.status
        return [
            ("storage/failing", status.isFailing ? 1 : 0),
            ("storage/writes", Int(clamping: status.statistics.batches)),
            ("storage/changes", Int(clamping: status.statistics.changes)),
            ("storage/failures", Int(clamping: status.statistics.failures)),
            ("storage/damaged", status.corruption == nil ? 0 : 1),
        ]
    }

    /// Opens the configured storage and stores the new boot epoch. Nil if nothing is to be stored.
    ///
    /// - Throws: `BrokerError` if the storage cannot be read, or cannot be written for a reason other than a full disk.
    static func open(_ configuration: BrokerConfiguration, at now: ClockReading) async throws -> BrokerStorage? {
        do {
            switch configuration.storage {
            case .none: return nil
            case .directory(let path):
                if let folder = try await RetiredData.moveIfRequested(in: path, keeping: RecentData.copy) {
                    configuration.logger.warning(
                        "this node was replaced or forgotten; its old data is set aside, and it keeps only what is new",
                        metadata: ["folder": "\(folder)"]
                    )
                }
                let storage = try await SQLiteStorage.open(directory: path)
                storage.logFindings(in: path, to: configuration.logger)
                // The check is delayed so that it does not slow down the loading of the sessions.
                if !storage.isVerified { storage.checkInBackground(afterSeconds: 10) }
                do {
                    return try await BrokerStorage(storage, configuration, corruption: storage.corruption, at: now)
                } catch {
                    // The first error is the one to report.
                    try? await storage.close()
                    throw error
                }
            case .custom(let storage):
                return try await BrokerStorage(storage, configuration, corruption: nil, at: now)
            }
        } catch {
            throw BrokerError.cannotStore(reason: plainDescription(of: error))
        }
    }

    /// Checks whether `open` would succeed once no other process uses the directory, and logs if one does. Changes
    /// nothing.
    static func check(_ configuration: BrokerConfiguration) throws(BrokerError) {
        guard case .directory(let path) = configuration.storage else { return }
        do {
            guard try SQLiteStorage.check(directory: path) == .inUse else { return }
            configuration.logger.notice(
                "the data directory is in use; stop the running node before starting another one with it",
                metadata: ["directory": "\(path)"]
            )
        } catch {
            throw .cannotStore(reason: plainDescription(of: error))
        }
    }

    private init(
        _ storage: any Storage,
        _ configuration: BrokerConfiguration,
        corruption: SQLiteStorage.Corruption?,
        at now: ClockReading
    ) async throws {
        self.storage = storage
        self.corruption = NIOLockedValueBox(corruption)
        self.queueMemoryBytes = configuration.queueMemoryBytes
        var space: SpaceGuard?
        if case .directory = configuration.storage, let database = storage as? SQLiteStorage {
            space = SpaceGuard(storage: database, logger: configuration.logger)
        }
        // A promoted replica shares its volume with the node that adopts its sessions.
        if configuration.promotion != nil, let database = storage as? SQLiteStorage { await database.startShrinking() }
        self.writer = StorageWriter(
            storage: storage,
            sync: configuration.storageSync,
            shards: configuration.shardCount,
            delayMilliseconds: configuration.writeDelay.settingMilliseconds,
            space: space,
            logger: configuration.logger
        )
        var identity = BrokerIdentity(configuration, nowMilliseconds: now.wallMilliseconds)
        var clock = MonotonicClock(startMilliseconds: now.wallMilliseconds, at: now.uptime)
        var downtime = Downtime()
        var outages: Outages?
        var stoppedAt: UInt64 = 0
        var restrictions: Restrictions = []
        var positions: [PeerPosition] = []
        var knownMembers: [KnownMember] = []
        var membership = StoredMembership()
        var lastBatch: BatchPosition?
        var lastBootEpoch: UInt64 = 0
        var temporaryBans: [StoredTemporaryBan] = []
        var use: SessionsUse?
        var hasDirectory: Bool = false
        var isIncomplete: Bool = false
        try await storage.forEachPage(of: .settings) { page in
            for case .setting(let setting) in page {
                switch setting.name {
                case _ where setting.isDirectoryRecord: hasDirectory = true
                case Self.bootEpochName:
                    lastBootEpoch = UInt64(setting.value) ?? 0
                    identity.bootEpoch = BrokerIdentity.bootEpoch(after: lastBootEpoch, at: now)
                case Self.nameName: identity.name = configuration.name ?? setting.value
                case StoredClock.settingName:
                    guard let stored = StoredClock(setting) else { break }
                    (clock, downtime) = (stored.clock(resumingAt: now), stored.downtime(until: now))
                    stoppedAt = stored.monotonicMilliseconds
                case Outages.settingName: outages = Outages(setting)
                case Restrictions.settingName: restrictions = Restrictions(text: setting.value)
                case KnownMember.settingName: knownMembers = KnownMember.read(setting)
                case Self.sessionsName: use = SessionsUse(setting.value)
                case Stored.Setting.incompleteMarkName: isIncomplete = true
                case BatchPosition.settingName: lastBatch = BatchPosition(setting)
                default:
                    membership.add(setting)
                    if let position = PeerPosition(setting) { positions.append(position) }
                    if let row = StoredTemporaryBan(setting) { temporaryBans.append(row) }
                }
            }
        }
        positions.sort { $0.epoch > $1.epoch }
        let stale = positions.dropFirst(Self.peerPositionsMax)
        positions.removeLast(stale.count)
        self.clock = clock
        self.downtime = downtime
        outages?.onRestart(stoppedAt: stoppedAt, now: clock.startMilliseconds)
        self.outages = outages ?? Outages(start: clock.startMilliseconds)
        self.hasDirectory = hasDirectory
        self.peerPositions = positions
        self.temporaryBans = temporaryBans
        self.knownMembers = knownMembers
        self.restrictions = restrictions
        // A repaired database may have lost the sessions that this node had adopted. The member records are dropped, so
        // that the failed primary is not told to discard its own copies.
        if isIncomplete { membership.records = nil }
        self.membership = membership
        if let announced: UInt64 = membership.renumbering?.announced {
            identity.bootEpoch = max(identity.bootEpoch, BrokerIdentity.bootEpoch(after: announced, at: now))
        }
        if case .directory(let path) = configuration.storage {
            self.directoryID = membership.directoryID(for: identity.name)
            self.retiredFolders = RetiredData.folders(in: path)
        } else {
            self.directoryID = nil
            self.retiredFolders = []
        }
        self.lastBatch = lastBatch?.last(after: lastBootEpoch) ?? 0
        self.hadReplicas = lastBatch != nil
        let lastUse = use.flatMap { $0.latest == lastBootEpoch ? $0.last : nil } ?? lastBootEpoch
        self.lastBootEpoch = lastUse
        self.isIncomplete = isIncomplete
        self.lastPosition = lastBatch?.bootEpoch == lastUse && !isIncomplete ? lastBatch : nil
        var settings = [
            Stored.Setting(name: Self.bootEpochName, value: "\(identity.bootEpoch)"),
            Stored.Setting(name: Self.nameName, value: identity.name),
            StoredClock(
                now,
                date: downtime.dateToStore(now.wallMilliseconds, peerDates: []),
                monotonicMilliseconds: clock.startMilliseconds
            ).setting,
            self.outages.setting,
            Stored.Setting(
                name: Self.sessionsName,
                value: SessionsUse(last: lastUse, latest: identity.bootEpoch).value
            ),
        ]
        if let directoryID { settings.append(StoredMembership.setting(directoryID, of: identity.name)) }
        let isStored = try await self.writer.begin(
            settings.map { .put(.setting($0)) } + stale.map { .delete(.setting($0.setting.name)) }
        )
        if !isStored {
            identity.bootEpoch = BrokerIdentity.bootEpoch(after: lastBootEpoch, at: now, isStored: false)
            let setting = Stored.Setting(name: Self.bootEpochName, value: "\(identity.bootEpoch)")
            self.writer.submit(StorageSubmission(entries: [.put(.setting(setting))]), from: 0)
        }
        self.identity = identity
        guard space != nil else { return }
        (storage as? SQLiteStorage)?.startScrubbing {
            [found = self.corruption, logger = configuration.logger] corruption in
            logger.error(
                "a storage log is corrupt on the medium; its changes have been written again; replace the disk or memory card",
                metadata: ["file": "\(corruption.path)"]
            )
            found.withLockedValue { $0 = corruption }
        }
    }

    /// Adds the stored restrictions to those that the node knows, and stores the result.
    func merge(_ known: KnownRestrictions) {
        known.add(self.restrictions)
        if known.all != self.restrictions { self.submit(.put(.setting(known.all.setting))) }
    }

    /// Records that this process has loaded the sessions.
    func noteUse() {
        let use = SessionsUse(last: self.identity.bootEpoch, latest: self.identity.bootEpoch)
        self.submit(.put(.setting(Stored.Setting(name: Self.sessionsName, value: use.value))))
    }

    /// Loads the stored retained messages.
    ///
    /// - Throws: `BrokerError` if they cannot be read.
    func loadRetained(into shared: BrokerShared) async throws {
        shared.setAwaitsMembers(self.membership.records != nil)
        shared.absence.isRestored.store(self.membership.isRestored, ordering: .relaxed)
        try await self.forEach(.retained) { value in
            guard case .retained(let value) = value else { return }
            self.load(value, into: shared)
        }
    }

    /// Calls `body` for each value of a table, in order.
    ///
    /// - Throws: `BrokerError` if they cannot be read.
    func forEach(_ table: StorageTable, _ body: (StoredValue) -> Void) async throws {
        try await self.reading { try await self.storage.forEachPage(of: table) { $0.forEach(body) } }
    }

    /// Reads all deliveries in order, page by page. `wants` decides which of their messages are read too.
    ///
    /// - Parameters:
    ///   - isInTail: whether the session's remaining deliveries stay in storage. If so, they may be passed to `onTail`
    ///     as summaries instead of to `body`.
    /// - Throws: `BrokerError` if they cannot be read.
    func forEachDelivery(
        wants: (Stored.Delivery) -> Bool,
        _ body: (Stored.Delivery, StoredMessage?) -> Void,
        isInTail: (_ session: UInt64) -> Bool,
        onTail: (_ session: UInt64, TailSummary) -> Void
    ) async throws {
        try await self.reading {
            var key: StorageKey?
            var limit = Self.lookupCount
            repeat {
                let page = try await self.storage.read(.deliveries, after: key, limit: limit)
                let deliveries = page.compactMap { value -> (delivery: Stored.Delivery, isWanted: Bool)? in
                    guard case .delivery(let delivery) = value else { return nil }
                    return (delivery, wants(delivery))
                }
                var wanted = try await self.storage.messages(
                    of: deliveries.lazy.filter(\.isWanted).map(\.delivery),
                    sharing: self.writer.payloads
                )[...]
                for (delivery, isWanted) in deliveries { body(delivery, isWanted ? wanted.popFirst() : nil) }
                key = page.last?.key
                limit = Self.lookupCount
                guard let database = self.storage as? SQLiteStorage, let last = deliveries.last?.delivery,
                    isInTail(last.session)
                else { continue }
                var after: UInt64 = last.message
                var tail: TailSummary
                repeat {
                    tail = try await database.tail(
                        of: last.session,
                        after: after,
                        limit: Self.lookupCount,
                        verifies: false
                    )
                    onTail(last.session, tail)
                    after = tail.messages.last ?? after
                    // The next queue is likely to be long too.
                    if tail.messages.count > Self.pageCount { limit = Self.pageCount }
                } while tail.messages.count == Self.lookupCount
                key = .delivery(session: last.session, message: after)
            } while key != nil
        }
    }

    /// Reads a session's messages between two numbers.
    ///
    /// - Throws: `BrokerError` if they cannot be read.
    func forEachMessage(
        of session: UInt64,
        after first: UInt64,
        through last: UInt64,
        _ body: (StoredMessage) -> Void
    ) async throws {
        try await self.reading {
            var after = first
            while after < last {
                let deliveries = try await self.storage.deliveries(of: session, after: after, limit: Self.pageCount)
                let wanted: [Stored.Delivery] = deliveries.filter { $0.message <= last }
                let page = try await self.storage.messages(of: wanted, sharing: self.writer.payloads)
                for message in page { body(message) }
                after = page.last?.delivery.message ?? last
            }
        }
    }

    private func reading(_ body: () async throws -> Void) async throws {
        do {
            try await body()
        } catch {
            throw BrokerError.cannotStore(reason: plainDescription(of: error))
        }
    }

    private func load(_ value: Stored.Retained, into shared: BrokerShared) {
        let stamp = HybridTimestamp(rawValue: value.stamp)
        shared.observe(stamp)
        let now = self.clock.startMilliseconds
        let outcome = value.topic.withUnsafeBytes { topic in
            value.record.withUnsafeBytes { record -> RetainedOutcome? in
                guard topic.count > 0 else { return nil }
                var undated = ByteBuffer()
                var expiry: UInt64?
                if record.isEmpty {
                    let wall = shared.wallClock()
                    expiry = shared.retained.tombstoneEnd(of: stamp, wallMilliseconds: wall, nowMilliseconds: now)
                } else {
                    guard var message = MessageRecord.read(record) else { return nil }
                    expiry = message.expiry == 0 ? nil : message.expiry
                    if expiry != nil, self.downtime.isOpen {
                        shared.downtime.onLoaded(expiringTopic: value.topic, stamp: stamp)
                    }
                    message.expiry = 0
                    MessageRecord.append(message, qos: message.qos, to: &undated, keepsOrigin: true)
                }
                return undated.withUnsafeReadableBytes { undated in
                    shared.retained.apply(
                        topic: topic,
                        record: undated,
                        stamp: stamp,
                        expiryMilliseconds: expiry,
                        isTombstone: record.isEmpty,
                        // The value was accepted once, so the current limits do not apply to it.
                        origin: .peer,
                        nowMilliseconds: now
                    )
                }
            }
        }
        // The value is long outdated, or malformed.
        if outcome != .stored { self.submit(.deleteRetained(topic: value.topic, stamp: value.stamp)) }
    }

    /// Submits a change while the broker is loading the storage.
    func submit(_ entry: JournalEntry) {
        self.writer.submit(StorageSubmission(entries: [entry]), from: 0)
    }

    /// Runs the writer until `close`, and reports to the shards what has been stored.
    ///
    /// - Parameter loop: provides the writer's clock and timer, unless the writer gets a thread of its own.
    func run(_ mailboxes: [ShardMailbox], on loop: any EventLoop) async {
        // Only a data directory gets a thread. A replica may be promoted when file descriptors are scarce, and NIO
        // traps if it cannot create an event loop.
        if self.writer.space != nil {
            await StorageThread.run { await self.writeAndClose(mailboxes, on: $0) }
        } else if self.storage is SQLiteStorage {
            // The executor needs no file descriptor, and saves two thread hand-offs for each read.
            await withTaskExecutorPreference(StorageExecutor()) { await self.writeAndClose(mailboxes, on: loop) }
        } else {
            await self.writeAndClose(mailboxes, on: loop)
        }
    }

    private func writeAndClose(_ mailboxes: [ShardMailbox], on loop: any EventLoop) async {
        await self.writer.run(on: loop) { tickets, isStored in
            for (shard, tickets) in Dictionary(grouping: tickets, by: \.shard) {
                mailboxes[shard].post(.command { $0.journal.onStored(tickets, isStored) })
            }
        }
        do {
            try await self.storage.close()
        } catch {
            // The error can be ignored, because everything that was acknowledged has been written.
        }
    }

    func checkInBackground() {
        (self.storage as? SQLiteStorage)?.checkInBackground()
    }

    /// Releases a data directory after a start has failed before `run`.
    func abandon() async {
        // The error that ended the start is the one to report.
        if self.writer.space != nil { try? await self.storage.close() }
    }

    /// Ends `run` as soon as everything that was submitted is written.
    func close() {
        self.writer.finish()
    }
}

/// Records which process last loaded the stored sessions. A process that exits early in its start never loads them.
private struct SessionsUse {
    var last: UInt64
    /// The boot epoch of the last process that wrote this record. If a later process did not update the record, it ran
    /// an earlier release, which always loads the sessions.
    var latest: UInt64

    init(last: UInt64, latest: UInt64) {
        self.last = last
        self.latest = latest
    }

    init?(_ value: String) {
        let numbers = value.split(separator: " ").compactMap { UInt64($0) }
        guard numbers.count == 2 else { return nil }
        self.init(last: numbers[0], latest: numbers[1])
    }

    var value: String { "\(self.last) \(self.latest)" }
}
