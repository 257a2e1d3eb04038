import DunlinClusterTypes
import Logging
import NIOCore
import Synchronization

/// Shares a broker's `Downtime` between its shards.
///
/// The broker's clock never jumps, because peers and newer messages rely on it. Downtime that becomes known after the
/// start is instead taken off the lifetimes of everything that was loaded from storage.
final class DowntimeState: Sendable {
    fileprivate struct State {
        /// Nil until the sessions are loaded.
        var downtime: Downtime?
        var peerLeads: [Int64] = []
        var expiringRetained: [(topic: [UInt8], stamp: HybridTimestamp)] = []
    }

    fileprivate let state: Mutex<State> = Mutex(State())
    fileprivate let lastLoadedMessage: Atomic<UInt64> = Atomic(0)
    /// How much older the loaded messages are than the broker's clock shows.
    fileprivate let extraAge: Atomic<UInt64> = Atomic(0)

    var unconfirmedMilliseconds: UInt64 { self.state.withLock { $0.downtime?.unconfirmedMilliseconds ?? 0 } }

    func onLoaded(expiringTopic topic: [UInt8], stamp: HybridTimestamp) {
        self.state.withLock { $0.expiringRetained.append((topic, stamp)) }
    }

    func begin(_ downtime: Downtime, lastMessage: UInt64) {
        self.lastLoadedMessage.store(lastMessage, ordering: .relaxed)
        self.state.withLock { $0.downtime = downtime }
    }
}

extension Broker {
    /// - Parameter leads: how far each peer's date is ahead of this node's, in milliseconds.
    package func setPeerDates(leads: [Int64]) {
        self.shared.downtime.state.withLock { $0.peerLeads = leads }
    }
}

/// Applies the downtime of `DowntimeState` to the messages and sessions of a shard.
struct DowntimeReview {
    let shard: Shard
    private var shared: BrokerShared { self.shard.shared }

    /// The time against which the expiry of a queued message is checked.
    func expiryTime(ofMessage number: UInt64) -> UInt64 {
        let state: DowntimeState = self.shared.downtime
        let isLoaded: Bool = number != 0 && number <= state.lastLoadedMessage.load(ordering: .relaxed)
        return self.shard.nowMilliseconds + (isLoaded ? state.extraAge.load(ordering: .relaxed) : 0)
    }

    /// Applies newly confirmed downtime to messages and sessions. Must be called every second on one shard.
    ///
    /// - Returns: the date to store; nil until the sessions are loaded.
    func review(date: UInt64, monotonicMilliseconds: UInt64) -> UInt64? {
        let elapsed: UInt64 = monotonicMilliseconds - self.shared.clock.startMilliseconds
        let (increase, stored): (Downtime.Increase?, UInt64?) = self.shared.downtime.state.withLock { state in
            let peers: [UInt64] = state.peerLeads.map { min(date.shifted(by: $0), Downtime.unknownDate) }
            return (
                state.downtime?.onTime(elapsed: elapsed, date: date, peerDates: peers),
                state.downtime?.dateToStore(date, peerDates: peers)
            )
        }
        guard let increase, increase != Downtime.Increase() else { return stored }
        self.shard.logger.notice(
            "the date shows how long the host was off; counting that time towards message and session expiry",
            metadata: ["added": "\(max(increase.messages, increase.sessions) / 1_000) s"]
        )
        self.shared.downtime.extraAge.add(increase.messages, ordering: .relaxed)
        if increase.messages > 0 { self.ageRetained(by: increase.messages) }
        for mailbox in self.shared.mailboxes { mailbox.post(.command { $0.downtime.countDowntime(increase) }) }
        return stored
    }

    private static let downtimeSlotsPerTurn: Int = 1024

    /// Works in turns, because it may have to store every session again.
    private func countDowntime(_ increase: Downtime.Increase, from first: Int = 0) {
        self.shard.beginTick()
        let next = first + Self.downtimeSlotsPerTurn
        for case let session? in Array(self.shard.sessions.slots.prefix(next).dropFirst(first))
        where increase.sessions > 0 && session.lifecycle.origin == .loadedOffline && session.isAsLoaded
            && session.timers.endDue < .distantFuture && self.shard.sessions[session.clientID] === session
        {
            self.shortenExpiry(of: session, by: increase.sessions)
        }
        if next < self.shard.sessions.slots.count {
            return self.shard.afterPause { self.countDowntime(increase, from: next) }
        }
        guard increase.messages > 0 else { return }
        self.purgeExpired(self.shard.sessions.values.filter { $0.state.queue.waitingCount > 0 }.map(\.clientID)[...])
    }

    private func shortenExpiry(of session: Session, by milliseconds: UInt64) {
        let remaining = UInt64(clamping: (session.timers.endDue - self.shard.now).nanoseconds / 1_000_000)
        let left: UInt64 = remaining - min(remaining, milliseconds)
        let lifetime: UInt64 = (UInt64(session.state.expirySeconds) + session.state.postponedEndSeconds) * 1_000
        let end: UInt64 = self.shard.nowMilliseconds + left
        session.timers.end(at: self.shard.due(at: end))
        self.shard.storeSession(session, disconnectedAt: max(1, end - min(end, lifetime)))
        session.timers.invalidate()
        self.shard.onTimer(of: session)
    }

    /// Deletes the loaded messages that have expired, one page at a time. Otherwise a migration or restart would make
    /// them valid again.
    private func purgeExpired(_ clients: ArraySlice<ClientID>, from position: QueueScan.Position? = nil) {
        let clients: ArraySlice<ClientID> = clients.drop { self.shard.sessions[$0]?.state.storedNumber ?? 0 == 0 }
        guard let client: ClientID = clients.first, let session: Session = self.shard.sessions[client] else { return }
        let last: UInt64 = self.shared.downtime.lastLoadedMessage.load(ordering: .relaxed)
        var scan = QueueScan(queue: "", topicFilter: nil, queuedBefore: nil, purges: true, limit: .max)
        scan.expiredBy = self.expiryTime(ofMessage: last)
        scan.position = position ?? QueueScan.Position(after: 0, through: last)
        let bound = NIOLoopBound(self.shard, eventLoop: self.shard.eventLoop)
        QueueScanStep(scan, of: session, on: self.shard) { outcome in
            guard case .part(let part) = outcome else {
                bound.eventLoop.scheduleTask(in: .milliseconds(100)) {
                    bound.value.downtime.purgeExpired(clients.dropFirst() + [client])
                }
                return
            }
            bound.value.statistics.droppedExpired += UInt64(part.deleted)
            bound.eventLoop.scheduleTask(in: .microseconds(200)) {
                let continues: Bool = part.next != nil && bound.value.sessions[client]?.state.storedNumber ?? 0 != 0
                bound.value.downtime.purgeExpired(
                    continues ? clients : clients.dropFirst(),
                    from: continues ? part.next : nil
                )
            }
        }.run()
    }

    private func ageRetained(by milliseconds: UInt64) {
        let store: RetainedStore = self.shared.retained
        for (topic, stamp) in self.shared.downtime.state.withLock(\.expiringRetained) {
            // The pointers do not leave the closures.
            guard let entry: RetainedEntry = topic.withUnsafeBytes({ store.entry(topic: $0) }), entry.stamp == stamp,
                let expiry: UInt64 = entry.expiryMilliseconds
            else { continue }
            entry.withRecord { (record: UnsafeRawBufferPointer) -> Void in
                guard var message: MessageView = MessageRecord.read(record) else { return }
                message.expiry = max(1, expiry - min(expiry, milliseconds))
                self.shard.store(message, in: store, origin: .peer, replacing: entry)
            }
        }
    }
}
