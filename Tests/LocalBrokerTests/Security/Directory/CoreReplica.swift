import Protocol
import TestSupport

@testable import DunlinAuth

/// A directory with its own clock and random generator.
struct CoreReplica {
    var directory = Directory()
    var generator: SplitMix64
    var now: Int64 = 1_000_000

    init(seed: UInt64 = 1, _ changes: DirectoryChange...) throws {
        self.generator = SplitMix64(seed: seed)
        for change in changes { try self.apply(change) }
    }

    /// A well-formed password hash that is cheap to create.
    static func hash(_ salt: UInt8, iterations: Int = 4096) -> String {
        SCRAMVerifier(salt: [salt], iterations: iterations).description
    }

    var records: [DirectoryRecord] { self.directory.buckets.flatMap { $0.values }.sorted { $0.key < $1.key } }

    @discardableResult
    mutating func apply(_ change: DirectoryChange) throws(DirectoryRefusal) -> [DirectoryKey] {
        try self.directory.apply(change, now: self.now, using: &self.generator)
    }

    mutating func refusal(_ change: DirectoryChange) -> DirectoryRefusal.Kind? {
        do {
            try self.apply(change)
            return nil
        } catch {
            return error.kind
        }
    }

    func merged(_ other: CoreReplica) -> CoreReplica {
        var result = self
        result.directory.merge(other.records)
        return result
    }

    /// Makes two changes on either side of a partition, and heals it.
    mutating func concurrently(_ own: DirectoryChange, _ remote: DirectoryChange) throws {
        var other = self
        other.generator = SplitMix64(seed: self.generator.next())
        try self.apply(own)
        try other.apply(remote)
        self = self.merged(other)
    }

    func mayLogIn(_ name: String, clientID: String = "c") -> Bool {
        self.directory.account(named: name)?.allowsLogin(clientID: Array(clientID.utf8)) ?? false
    }

    func readable(by name: String, _ topics: [String]) -> [String] {
        guard let account = self.directory.account(named: name) else { return [] }
        let permissions = self.directory.permissions(of: account, clientID: Array("c".utf8))
        return topics.filter { Self.matches(permissions.read, $0) && !Self.matches(permissions.deny, $0) }
    }

    func isBanned(client: String? = nil, user: String? = nil, address: [UInt8]? = nil) -> Bool {
        self.directory.isBanned(clientID: client, userName: user, address: address, now: self.now)
    }

    static func matches(_ filters: [[UInt8]], _ topic: String) -> Bool {
        filters.contains { TopicFilter.matches(filter: String(decoding: $0, as: UTF8.self), topic: topic) }
    }
}
