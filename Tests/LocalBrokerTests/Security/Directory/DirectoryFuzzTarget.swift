import Support
import TestSupport
import Testing

@testable import DunlinAuth

/// An input is read as a stored record, as a peer's page of records and as a page cursor.
@Suite("Fuzz target for directory records")
struct DirectoryFuzzTarget: FuzzTarget {
    private static let known = DirectoryFormatTests.golden.compactMap { try? DirectoryRecord(bytes: $0) }

    @Test("the directory record fuzz target passes on its seeds and regression inputs")
    func corpus() throws { try Self.checkCorpus() }

    static func seeds() throws -> [[UInt8]] {
        let replica = try CoreReplica(.addUser(name: "u", user: .init(passwordHash: CoreReplica.hash(1))))
        var directory = replica.directory
        directory.merge(Self.known)
        let page = try directory.page(buckets: Array(0...255), after: nil)
        return (Self.known + replica.records).map(\.bytes) + [Base64.decode(page.data) ?? []]
    }

    static func run(_ input: [UInt8]) throws -> Bool {
        var directory = Directory()
        directory.merge(Self.known)
        let text = Base64.encode(input)
        _ = try? directory.page(buckets: Self.known.map(\.key.bucket), after: text)
        var reader = DirectoryPageReader()
        var records = (try? reader.read(DirectoryPage(data: text))) ?? []
        if let record = try? DirectoryRecord(bytes: input) { records.append(record) }
        for record in records {
            let encoded = DirectoryRecord(key: record.key, versions: record.versions)
            try Self.require(encoded == record, "a record has two encodings")
            if let own = directory.record(for: record.key) {
                try Self.require(own.merged(with: record) == record.merged(with: own), "a merge depends on the order")
            }
            directory.merge([record])
            try Self.require(directory.includes(record), "merging a record again changes it")
            Self.use(directory, name: record.key.name)
        }
        return !records.isEmpty
    }

    /// Performs the lookups of a login and of the admin commands, none of which may crash.
    private static func use(_ directory: Directory, name: String) {
        for case let account? in [directory.account(named: name), directory.account(named: "u")] {
            _ = directory.permissions(of: account, clientID: [0x63])
        }
        _ = directory.isBanned(clientID: name, userName: name, address: [127, 0, 0, 1], now: 1)
        _ = (directory.users(limit: 10), directory.roles(limit: 10), directory.bans(limit: 10, now: 1))
    }
}
