import NIOCore
import Synchronization

/// The packet identifiers for which a session owes a PUBREL without having a message. Used on the shard's event loop.
///
/// They are stored, because the client would otherwise mistake a later message for a duplicate after a restart.
/// Nothing here accesses the session's queue, which the caller may be modifying.
///
/// Such identifiers remain after a purge, for example. Some clients disconnect on an unexpected PUBREL, so a session
/// stops sending one that three connections have left unacknowledged. A bridge's session never stops.
struct OwedReleases {
    private static let attemptsMax: Int = 3

    let shard: Shard
    let session: Session

    private var isStored: Bool { self.session.state.storedNumber != 0 }

    /// Gives up on the PUBRELs that several connections have left unacknowledged. Some clients disconnect when a PUBREL
    /// has an unknown identifier, and would otherwise never stay connected.
    func onConnected() {
        guard self.session.state.occasional.owedReleases.count > 0, !self.session.isBridge else { return }
        let (key, now): (UInt64, NIODeadline) = (self.clientKey, self.shard.now)
        guard self.shard.shared.unacknowledgedReleases.withLock({ $0.add(key, now: now).count }) > Self.attemptsMax
        else {
            return
        }
        for packetID in self.session.state.occasional.owedReleases.all { self.remove(packetID) }
    }

    private var clientKey: UInt64 { self.session.clientID.withBytes { StableHash.hash($0) } }

    func insert(_ packetID: UInt16) {
        if self.session.state.occasional.owedReleases.insert(packetID), self.isStored { self.store(packetID) }
    }

    func remove(_ packetID: UInt16) {
        guard self.session.state.occasional.owedReleases.remove(packetID) else { return }
        let key: UInt64 = self.clientKey
        self.shard.shared.unacknowledgedReleases.withLock { $0.remove(key) }
        if self.isStored { self.deleteStored(packetID) }
    }

    func storeAll() {
        guard self.isStored else { return }
        for packetID in self.session.state.occasional.owedReleases.all { self.store(packetID) }
    }

    func deleteAllStored() {
        guard self.isStored else { return }
        for packetID in self.session.state.occasional.owedReleases.all { self.deleteStored(packetID) }
    }

    private func store(_ packetID: UInt16) {
        let name: String = StoredReleases.name(session: self.session.state.storedNumber, packetID: packetID)
        self.shard.journal.store(.put(.setting(Stored.Setting(name: name, value: "1"))))
    }

    private func deleteStored(_ packetID: UInt16) {
        let name: String = StoredReleases.name(session: self.session.state.storedNumber, packetID: packetID)
        self.shard.journal.store(.delete(.setting(name)))
    }
}

/// Assigns stored `OwedReleases` to their sessions at startup. Each is a setting named
/// `pubrel/<session>/<packet identifier>`, which earlier versions ignore.
struct StoredReleases: Sendable {
    static let settingPrefix: String = ReplicatedSettings.owedRelease

    private var sessions: [UInt64: [UInt16]] = [:]
    private var identifiers: [UInt64: StoredIdentifiers] = [:]
    /// The settings that are malformed or that no session has taken.
    private(set) var unusedNames: Set<String> = []

    static func name(session: UInt64, packetID: UInt16) -> String { "\(Self.settingPrefix)\(session)/\(packetID)" }

    /// Ignores settings of other kinds.
    mutating func add(_ setting: Stored.Setting) {
        guard setting.name.hasPrefix(Self.settingPrefix) else { return }
        self.unusedNames.insert(setting.name)
        let path: [Substring] = setting.name.split(separator: "/")
        guard path.count == 3, let session = UInt64(path[1]) else { return }
        if path[2] == StoredIdentifiers.suffix {
            self.identifiers[session] = StoredIdentifiers(settingValue: setting.value)
        } else if let packetID = UInt16(path[2]), packetID > 0 {
            self.sessions[session, default: []].append(packetID)
        }
    }

    mutating func takeIdentifiers(session: UInt64) -> StoredIdentifiers? {
        guard let identifiers = self.identifiers.removeValue(forKey: session) else { return nil }
        self.unusedNames.remove(StoredIdentifiers.name(session: session))
        return identifiers
    }

    mutating func take(session: UInt64) -> PacketIDSet {
        var owed: PacketIDSet = PacketIDSet()
        guard let packetIDs = self.sessions.removeValue(forKey: session) else { return owed }
        for packetID in packetIDs {
            _ = owed.insert(packetID)
            self.unusedNames.remove(Self.name(session: session, packetID: packetID))
        }
        return owed
    }
}
