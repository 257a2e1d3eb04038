import DunlinAuth
import Testing

@testable import LocalBroker

@Suite("The cache of verified passwords")
struct VerifiedPasswordsTests {
    private let hash = PasswordHash.make(password: [1], salt: [1], iterations: 4096)
    private let newHash = PasswordHash.make(password: [1], salt: [2], iterations: 4096)

    private func announcements(of cache: VerifiedPasswords) -> [UInt128] {
        var serial: UInt64 = 0
        return cache.page(after: &serial, countMax: .max)
    }

    @Test("a cached password verification applies only to the same password, while the user's hashes are unchanged")
    func matching() {
        let cache = VerifiedPasswords()
        #expect(!cache.contains([1], for: [self.hash]))
        cache.insert([1], for: [self.hash])
        #expect(cache.contains([1], for: [self.hash]))
        #expect(!cache.contains([1, 0], for: [self.hash]))
        #expect(!cache.contains([1], for: [self.newHash]))
        #expect(!cache.contains([1], for: [self.hash, self.newHash]))
    }

    @Test("the cache of verified passwords never accepts a user who has no password hash")
    func lockedUser() {
        let cache = VerifiedPasswords()
        cache.insert([1], for: [])
        #expect(!cache.contains([1], for: []))
    }

    @Test("a node accepts a password that a peer has verified, but announces it to peers only after a local login")
    func sharing() {
        let (first, second) = (VerifiedPasswords(), VerifiedPasswords())
        first.insert([1], for: [self.hash])
        second.insert(fromPeer: self.announcements(of: first))
        #expect(!second.contains([2], for: [self.hash]))
        #expect(self.announcements(of: second).isEmpty)
        #expect(second.contains([1], for: [self.hash]))
        #expect(self.announcements(of: second) == self.announcements(of: first))
    }

    @Test("a full cache of verified passwords evicts its oldest entries, and does not send evicted entries to peers")
    func bounds() {
        let (first, second) = (VerifiedPasswords(capacity: 4), VerifiedPasswords(capacity: 2))
        for password: UInt8 in 0..<6 { first.insert([password], for: [self.hash]) }
        #expect((0..<6).filter { first.contains([$0], for: [self.hash]) } == [2, 3, 4, 5])
        var serial: UInt64 = 0
        let pages = (0..<3).map { _ in first.page(after: &serial, countMax: 3) }
        #expect(pages.map(\.count) == [3, 1, 0])
        second.insert(fromPeer: pages.flatMap { $0 })
        #expect((0..<6).count { second.contains([$0], for: [self.hash]) } == 2)
    }
}
