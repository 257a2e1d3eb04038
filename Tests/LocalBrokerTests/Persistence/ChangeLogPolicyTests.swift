import Testing

@testable import DunlinStorage

@Suite("Change log policy")
struct ChangeLogPolicyTests {
    private let now = ContinuousClock.now

    private func policy(isSynced: Bool = true) -> ChangeLogPolicy {
        var policy = ChangeLogPolicy()
        policy.onCommitted(capacity: ChangeLogPolicy.capacityMax, isSynced: isSynced)
        return policy
    }

    @Test("the change log refuses durable writes after an unsynced commit, and refuses all writes after a failure")
    func appending() {
        #expect(self.policy(isSynced: false).mayAppend(isDurable: false))
        #expect(!self.policy(isSynced: false).mayAppend(isDurable: true))
        var policy = self.policy()
        #expect(policy.mayAppend(isDurable: true))
        policy.seal()
        #expect(!policy.mayAppend(isDurable: false))
        #expect(policy.mustSyncCommit(now: self.now))
    }

    @Test(
        "a database commit must be synced if the change log holds a durable write or a write that is five seconds old"
    )
    func syncing() {
        var policy = self.policy()
        policy.onAppended(bytes: 100, isDurable: false, now: self.now)
        #expect(!policy.mustSyncCommit(now: self.now))
        #expect(policy.mustSyncCommit(now: self.now + .seconds(5)))
        policy.onAppended(bytes: 0, isDurable: true, now: self.now)
        #expect(policy.mustSyncCommit(now: self.now))
    }

    @Test("the change log's file grows in steps, and the log refuses writes beyond its byte and key limits")
    func bounds() {
        let policy = self.policy()
        #expect(policy.fileSize(from: 0, toAppend: 1) == 16_384)
        #expect(policy.fileSize(from: 16_384, toAppend: 40_000) == 65_536)
        #expect(policy.fits(bytes: ChangeLogPolicy.capacityMax, keys: 8192))
        #expect(!policy.fits(bytes: ChangeLogPolicy.capacityMax + 1, keys: 1))
        #expect(!policy.fits(bytes: 1, keys: 8193))
    }

    @Test(
        "large writes always bypass the change log, and medium writes do so temporarily after live data fills the log"
    )
    func bypass() {
        let medium: [StorageChange] = [.put(.retained("t", String(repeating: "x", count: 70_000), stamp: 1))]
        var policy = self.policy()
        #expect(policy.estimate(medium + medium) == nil)
        let deletion = StorageChange.deleteRetained(topic: [UInt8](repeating: 97, count: 60_000), stamp: 1)
        #expect(policy.estimate([deletion, deletion, deletion]) == nil)
        policy.onFull(isMostlyLive: true)
        #expect(policy.estimate(medium) == nil)
        for _ in 0..<256 { policy.onCommitted(capacity: ChangeLogPolicy.capacityMax, isSynced: true) }
        #expect(policy.estimate(medium) != nil)
    }

    @Test("a volume that is low on space gets no change log")
    func space() {
        #expect(DiskSpace(total: 4 << 20, free: 4 << 20).changeLogCapacity == 0)
        #expect(DiskSpace(total: 1 << 30, free: 60 << 20).changeLogCapacity == 0)
        var space = DiskSpace(total: 1 << 30, free: 100 << 20)
        #expect(space.changeLogCapacity == ChangeLogPolicy.capacityMax)
        let before = space.writable
        space.unapplied = 1 << 20
        #expect(space.writable < before)
    }
}
