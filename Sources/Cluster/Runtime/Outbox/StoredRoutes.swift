import DunlinClusterCore
import LocalBroker
import NIOCore

/// The filters of persistent sessions on other nodes, which select the messages for members that are absent.
///
/// They are not stored by member, because sessions can migrate while this node is down.
///
/// Owned by the link loop.
final class StoredRoutes {
    private static let prefix: String = "route/"
    /// How many filters one turn notes or one sweep checks, so that it does not stall the loop. An obsolete filter loses
    /// no message.
    private static let filtersPerTurn: Int = 5_000

    private let storage: OutboxStorage
    private let loop: any EventLoop
    private let scheduler: LoopJobScheduler
    /// The changes that wait for a turn.
    private var backlog: ArraySlice<TableChange> = []
    /// The `whenWritten` calls that wait for the backlog.
    private var waiting: [() -> Void] = []
    private var interests: [[UInt8]: UInt8] = [:]
    /// The filters that may be obsolete; nil if all of them may be.
    private var doubtful: Set<[UInt8]>?
    private var added: UInt64 = 0
    private var written: UInt64 = 0

    init(_ storage: OutboxStorage, hub: LinkHub, settings: [String: String] = [:]) {
        self.storage = storage
        self.loop = hub.loop
        self.scheduler = hub.scheduler
        for (name, value) in settings where name.hasPrefix(Self.prefix) {
            let change = TableChange(filter: Array(value.utf8.dropFirst()), interest: value.utf8.first.map { $0 & 7 })
            if change.isPersistent, Self.name(of: change.filter) == name {
                self.interests[change.filter] = change.interest
            } else {
                storage.set(name, to: nil)
            }
        }
    }

    /// Applies the whole backlog first, because a missing filter would lose messages.
    var all: [TableChange] {
        self.apply(exchange(&self.backlog, with: []))
        return self.interests.map { (filter: [UInt8], interest: UInt8) -> TableChange in
            var route = TableChange(filter: filter, interest: interest)
            if route.isShared { route.members = 1 }
            return route
        }
    }

    /// Notes changes to the routes of a peer.
    func note(_ changes: [TableChange]) {
        if self.interests.isEmpty { self.interests.reserveCapacity(changes.count(where: \.isPersistent)) }
        if self.backlog.isEmpty, changes.count <= Self.filtersPerTurn { return self.apply(changes[...]) }
        self.backlog += changes
        self.scheduleTurn()
    }

    private func scheduleTurn() {
        let bound = NIOLoopBound(self, eventLoop: self.loop)
        self.scheduler.schedule(for: self) { bound.value.runTurn() }
    }

    private func runTurn() {
        let changes = self.backlog.prefix(Self.filtersPerTurn)
        // An emptied slice would keep its array.
        self.backlog = self.backlog.count > changes.count ? self.backlog.dropFirst(changes.count) : []
        self.apply(changes)
        guard self.backlog.isEmpty else { return self.scheduleTurn() }
        for body in exchange(&self.waiting, with: []) { self.whenWritten(body) }
    }

    private func apply(_ changes: ArraySlice<TableChange>) {
        for change in changes {
            let stored: UInt8? = self.interests[change.filter]
            if !change.isPersistent {
                if stored != nil { self.doubtful?.insert(change.filter) }
            } else if let interest: UInt8 = change.interest, interest > stored ?? 0 {
                self.interests[change.filter] = interest
                self.added += 1
                let value = String(decoding: [UInt8(ascii: "0") + interest] + change.filter, as: UTF8.self)
                self.storage.set(Self.name(of: change.filter), to: value)
            }
        }
    }

    /// Calls `body` once the filters noted so far have been written, or the write has failed.
    func whenWritten(_ body: @escaping () -> Void) {
        guard self.backlog.isEmpty, self.waiting.isEmpty else { return self.waiting.append(body) }
        guard self.written < self.added else { return body() }
        self.storage.afterWrite { [added] in
            self.written = max(self.written, added)
            body()
        }
    }

    /// A peer's routes were replaced or removed.
    func markAllForSweep() {
        self.doubtful = nil
    }

    /// Deletes filters that no peer has; a long list takes several calls. Call it only when all sessions are accounted
    /// for.
    func sweep(_ peers: some Collection<LinkPeer>) {
        guard self.backlog.isEmpty else { return }
        var doubtful = self.doubtful.take() ?? Set(self.interests.keys)
        for filter in Array(doubtful.prefix(Self.filtersPerTurn)) {
            doubtful.remove(filter)
            let isUsed: Bool = peers.contains { TableChange(filter: filter, interest: $0.table[filter]).isPersistent }
            guard !isUsed else { continue }
            self.interests[filter] = nil
            self.storage.set(Self.name(of: filter), to: nil)
        }
        // An emptied set would keep its capacity.
        self.doubtful = doubtful.isEmpty ? [] : doubtful
    }

    /// The name of the setting that stores a filter. Bytes outside ASCII are escaped, because Swift treats some
    /// different filters as equal strings.
    private static func name(of filter: [UInt8]) -> String {
        var name: [UInt8] = []
        name.reserveCapacity(Self.prefix.utf8.count + filter.count)
        name += Self.prefix.utf8
        for byte in filter {
            if byte < 0x80, byte != UInt8(ascii: "%") {
                name.append(byte)
            } else {
                name += ("%" + String(byte, radix: 16)).utf8
            }
        }
        return String(decoding: name, as: UTF8.self)
    }
}

extension TableChange {
    fileprivate var isPersistent: Bool {
        self.interest == Self.persistentBit | 1 || self.interest == Self.persistentBit | 2
    }
}
