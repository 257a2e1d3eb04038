import Support
import TestSupport
import Testing

@testable import DunlinAuth

@Suite struct DirectoryFormatTests {
    private static func id(_ last: UInt8) -> [UInt8] { [UInt8](repeating: 0, count: 15) + [last] }

    static var golden: [[UInt8]] {
        let user: [[UInt8]] = [
            [1, 1, 1, 0x75, 0xac, 2, 2], Self.id(1), [0, 0], Self.id(2), [1, 1, 1, 0x68, 1, 1, 0x72, 1, 1, 0x63, 1],
            [1], Self.id(3),
        ]
        let role: [[UInt8]] = [[1, 2, 1, 0x72, 0, 1], Self.id(1), [2, 1, 1, 0x61, 1, 1, 0x62, 1, 1, 0x23], [0]]
        let ban: [[UInt8]] = [[1, 5, 3, 0x3a, 0x3a, 0x31, 0, 1], Self.id(1), [3, 1, 0xe8, 7, 1, 1, 0x78], [0]]
        return [user, role, ban].map { Array($0.joined()) }
    }

    @Test("sample user directory records keep their known encoding, hash buckets and digest")
    func theFormatBucketsAndDigestsAreStable() throws {
        let user = DirectoryUser(passwordHash: "h", roles: ["r"], clientID: "c", isDisabled: true)
        let users: [VersionSet.Version] = [
            .init(id: 1, content: .deleted(deny: [])), .init(id: 2, content: .user(user)),
        ]
        let role = VersionSet.Version(id: 1, content: .role(.init(read: ["a"], write: ["b"], deny: ["#"])))
        let ban = VersionSet.Version(id: 1, content: .ban(.init(expiresAt: 1000, reason: "x")))
        let records = [
            DirectoryRecord(key: .user("u"), versions: VersionSet(current: users, replaced: [3], deletionStamp: 300)),
            DirectoryRecord(key: .role("r"), versions: VersionSet(current: [role])),
            DirectoryRecord(key: .ban(.address, "::1"), versions: VersionSet(current: [ban])),
        ]
        #expect(records.map(\.bytes) == Self.golden)
        #expect(records.map(\.key.bucket) == [31, 215, 99])
        var directory = Directory()
        directory.merge(try records.map { try DirectoryRecord(settingValue: $0.settingValue) })
        #expect(directory.digest == 0x4287_ed7b_05c4_9c0a)
    }

    @Test("a corrupt user directory record is either rejected or encodes back to the same bytes")
    func aCorruptRecordIsRejectedOrCanonical() throws {
        for bytes in Self.golden {
            #expect(throws: DirectoryFormatError.self) { try DirectoryRecord(bytes: bytes + [0]) }
            var directory = Directory()
            for index in bytes.indices {
                #expect(throws: DirectoryFormatError.self) { try DirectoryRecord(bytes: Array(bytes[..<index])) }
                for patch in Self.patches {
                    var corrupt = bytes
                    corrupt.replaceSubrange(index...index, with: patch)
                    guard let record = try? DirectoryRecord(bytes: corrupt) else { continue }
                    #expect(DirectoryRecord(key: record.key, versions: record.versions).bytes == corrupt)
                    directory.merge([record])
                    #expect(directory.includes(record))
                }
            }
        }
    }

    private static let patches: [[UInt8]] = [
        [], [0], [1], [3], [0x80, 0], [255, 255, 255, 255, 255, 255, 255, 255, 127],
    ]

    @Test("reading a corrupt page of user directory records fails or yields no more records than the page held")
    func aCorruptPageYieldsAnErrorOrRecords() throws {
        var directory = Directory()
        directory.merge(try Self.golden.map { try DirectoryRecord(bytes: $0) })
        #expect(throws: DirectoryFormatError.self) { try directory.page(buckets: [0], after: "?") }
        let page = try directory.page(buckets: Array(0...255), after: nil)
        let bytes = try #require(Base64.decode(page.data))
        for index in bytes.indices {
            for patch in Self.patches {
                var corrupt = bytes
                corrupt.replaceSubrange(index...index, with: patch)
                var reader = DirectoryPageReader()
                guard let records = try? reader.read(DirectoryPage(data: Base64.encode(corrupt))) else { continue }
                #expect(records.count <= 3)
            }
        }
    }

    @Test(
        "user directory records replicate with any page size, even if they change between pages",
        arguments: [1, 33, 700_000]
    )
    func recordsOfAnySizeReplicateWhileTheyChange(bytesMax: Int) throws {
        var source = try CoreReplica()
        for number in 0..<20 { try source.apply(.addUser(name: "\(number)", user: .init())) }
        var target = Directory()
        let buckets = target.differingBuckets(from: source.directory.digests)
        var reader = DirectoryPageReader()
        var after: String?
        repeat {
            let page = try source.directory.page(buckets: buckets, after: after, bytesMax: bytesMax)
            #expect(page.data.utf8.count <= (bytesMax + 15) * 4 / 3)
            target.merge(try reader.read(page))
            if after == nil {
                for record in source.records where !target.hasHeld(record.key) {
                    try source.apply(.deleteUser(name: record.key.name))
                }
            }
            after = page.next
        } while after != nil
        #expect(target.differingBuckets(from: source.directory.digests).isEmpty)
    }
}
