import Testing

@testable import LocalBroker

@Suite("Retained store: values")
struct RetainedStoreTests {
    let store = RetainedStore()

    @Test("the retained store keeps only the latest message of a topic")
    func holds() {
        #expect(self.store.set("a/b", "one", stamp: 1) == .stored)
        #expect(self.store.set("a/b", "two", stamp: 2) == .stored)
        #expect(self.store.get("a/b") == "two")
        #expect(self.store.get("a") == nil)
        #expect(self.store.count == 1)
        #expect(self.store.bytes == 6)
    }

    @Test("the retained store ignores a message that is older than, or identical to, the topic's current message")
    func earlierLoses() {
        self.store.set("a", "new", stamp: 10)
        #expect(self.store.set("a", "old", stamp: 9) == .superseded)
        #expect(self.store.set("a", "new", stamp: 10) == .superseded)
        #expect(self.store.get("a") == "new")
    }

    @Test("of two retained messages with equal timestamps, the one whose bytes sort last wins in either arrival order")
    func tieBreak() {
        let other = RetainedStore()
        self.store.set("a", "x", stamp: 5)
        self.store.set("a", "y", stamp: 5)
        other.set("a", "y", stamp: 5)
        other.set("a", "x", stamp: 5)
        #expect(self.store.get("a") == "y")
        #expect(other.get("a") == "y")
        #expect(self.store.digests(nowMilliseconds: 0) == other.digests(nowMilliseconds: 0))
    }

    @Test("a tombstone wins against a retained message with an equal timestamp, in either order of arrival")
    func tombstoneWinsTies() {
        let other = RetainedStore()
        self.store.set("a", "x", stamp: 5)
        self.store.set("a", "", stamp: 5)
        other.set("a", "", stamp: 5)
        #expect(other.set("a", "x", stamp: 5) == .superseded)
        #expect(self.store.get("a") == nil)
        #expect(self.store.digests(nowMilliseconds: 0) == other.digests(nowMilliseconds: 0))
    }

    @Test("after a retained message is deleted, a message with an earlier timestamp is not retained on its topic")
    func tombstone() {
        self.store.set("a", "x", stamp: 5)
        #expect(self.store.set("a", "", stamp: 6) == .stored)
        #expect(self.store.get("a") == nil)
        #expect(self.store.topics("#") == [])
        #expect(self.store.count == 0)
        #expect(self.store.tombstoneCount == 1)
        #expect(self.store.set("a", "x", stamp: 5) == .superseded)
        #expect(self.store.set("a", "z", stamp: 7) == .stored)
        #expect(self.store.get("a") == "z")
        #expect(self.store.tombstoneCount == 0)
    }

    @Test("clearing a topic that has no retained message still leaves a tombstone, which blocks an older message")
    func clearUnknown() {
        #expect(self.store.set("a", "", stamp: 6) == .stored)
        #expect(self.store.set("a", "late", stamp: 5) == .superseded)
    }
}

@Suite("Retained store: limits")
struct RetainedLimitTests {
    @Test("at its count limit, the retained store refuses a new topic but still updates an existing one")
    func countLimit() {
        let store = RetainedStore(limits: RetainedLimits(countMax: 2))
        store.set("a", "1", stamp: 1)
        store.set("b", "1", stamp: 1)
        #expect(store.set("c", "1", stamp: 1) == .countLimit)
        #expect(store.set("a", "2", stamp: 2) == .stored)
        #expect(store.set("b", "", stamp: 2) == .stored)
        #expect(store.set("c", "1", stamp: 3) == .stored)
        #expect(store.topics("#") == ["a", "c"])
    }

    @Test("the retained store refuses a new or larger message that would exceed its byte limit")
    func bytesLimit() {
        let store = RetainedStore(limits: RetainedLimits(bytesMax: 10))
        #expect(store.set("a", "12345", stamp: 1) == .stored)
        #expect(store.set("b", "12345", stamp: 1) == .bytesLimit)
        #expect(store.set("a", "1234567890", stamp: 2) == .bytesLimit)
        #expect(store.get("a") == "12345")
        #expect(store.set("b", "123", stamp: 1) == .stored)
        #expect(store.bytes == 10)
    }

    @Test("no limit applies to the retained messages that peers have accepted")
    func peersOverLimit() {
        let store = RetainedStore(limits: RetainedLimits(countMax: 1, bytesMax: 1))
        for topic in ["a", "b", "c"] { #expect(store.set(topic, "1", stamp: 1, origin: .peer, room: 0) == .stored) }
    }

    @Test("a full pool refuses new topics, lets values grow by a sixteenth, and has room again after a deletion")
    func pool() {
        let store = RetainedStore()
        func set(_ topic: String, bytes: Int, stamp: UInt64) -> RetainedOutcome {
            store.set(topic, String(repeating: "x", count: bytes), stamp: stamp, room: 3200)
        }
        #expect([set("a", bytes: 1449, stamp: 1), set("b", bytes: 1449, stamp: 1)] == [.stored, .stored])
        #expect(set("c", bytes: 1, stamp: 1) == .bytesLimit)
        #expect([set("a", bytes: 1649, stamp: 2), set("b", bytes: 1450, stamp: 2)] == [.stored, .bytesLimit])
        #expect([set("a", bytes: 0, stamp: 3), set("c", bytes: 1449, stamp: 3)] == [.stored, .stored])
    }

    @Test("a short retained value can be replaced by a longer one in a store that exceeds its pool")
    func shortValues() {
        let store = RetainedStore()
        store.set("valve", "ON", stamp: 1)
        #expect(store.set("valve", "OFF", stamp: 2, room: 0) == .stored)
    }

    @Test("the oldest tombstones are dropped when all together exceed their memory")
    func tombstoneMemory() {
        var limits = RetainedLimits()
        limits.tombstoneBytesMax = 400
        let store = RetainedStore(limits: limits)
        for topic in ["a", "b", "c"] { store.set(topic, "", stamp: 1) }
        #expect(store.tombstoneCount == 2)
    }

    @Test("when the retained store has more tombstones than its count limit allows, it evicts the oldest")
    func tombstoneLimit() {
        let store = RetainedStore(limits: RetainedLimits(countMax: 3))
        for stamp in [4, 1, 5, 2, 3] as [UInt64] {
            store.set("t\(stamp)", "", stamp: stamp, expiry: stamp)
        }
        #expect(store.dump == ["t3 3 ", "t4 4 ", "t5 5 "])
    }

    @Test("a full retained store accepts a new message once an old one has expired")
    func expiredMakeRoom() {
        let store = RetainedStore(limits: RetainedLimits(countMax: 1))
        store.set("a", "1", stamp: 1, expiry: 100)
        #expect(store.set("b", "1", stamp: 2, now: 99) == .countLimit)
        #expect(store.set("b", "1", stamp: 2, now: 100) == .stored)
    }
}

@Suite("Retained store: time")
struct RetainedExpiryTests {
    let store = RetainedStore(limits: RetainedLimits(tombstoneMilliseconds: 1000))

    private func stamp(_ milliseconds: UInt64) -> HybridTimestamp {
        HybridTimestamp(milliseconds: milliseconds)
    }

    @Test("an expired retained message is not returned, even before it is purged")
    func expires() {
        self.store.set(octets("a"), "x", stamp: self.stamp(1), expiry: 100)
        #expect(self.store.get("a", now: 99) == "x")
        #expect(self.store.get("a", now: 100) == nil)
        #expect(self.store.topics("a", now: 99) == ["a"])
        #expect(self.store.topics("a", now: 100) == [])
    }

    @Test("a tombstone kept for an offline node blocks older retained messages without changing the store's digests")
    func dormant() {
        self.store.setKeepsTombstones(true)
        self.store.set("cleared", "", stamp: 2)
        self.store.set(octets("expired"), "x", stamp: self.stamp(5), expiry: 100)
        #expect(self.store.digests(nowMilliseconds: 1_000_000) == RetainedStore().digests(nowMilliseconds: 0))
        for topic in ["cleared", "expired"] { #expect(self.store.set(topic, "old", stamp: 1) == .superseded) }
        self.store.setKeepsTombstones(false)
        #expect(self.store.purge(nowMilliseconds: 1_000_000))
        #expect(self.store.bytes == 0)
    }

    @Test("purging replaces an expired retained message with a temporary tombstone")
    func purgesExpired() {
        self.store.set(octets("a"), "a long value", stamp: self.stamp(1), expiry: 100)
        #expect(self.store.purge(nowMilliseconds: 99))
        #expect(self.store.count == 1)
        #expect(self.store.purge(nowMilliseconds: 100))
        #expect(self.store.count == 0)
        #expect(self.store.bytes == 1)
        #expect(self.store.set(octets("a"), "older", stamp: self.stamp(0), now: 100) == .superseded)
        self.store.purge(nowMilliseconds: 1099)
        #expect(self.store.tombstoneCount == 1)
        self.store.purge(nowMilliseconds: 1100)
        #expect(self.store.tombstoneCount == 0)
        #expect(self.store.bytes == 0)
    }

    @Test("a retained message that has already expired on arrival becomes a tombstone")
    func expiredOnArrival() {
        self.store.set(octets("a"), "live", stamp: self.stamp(1))
        #expect(self.store.set(octets("a"), "dead", stamp: self.stamp(2), expiry: 5, now: 5) == .stored)
        #expect(self.store.get("a", now: 5) == nil)
        #expect(self.store.tombstoneCount == 1)
    }

    @Test("the expiry of a replaced retained message does not remove its replacement")
    func replacedDoesNotExpire() {
        self.store.set(octets("a"), "x", stamp: self.stamp(1), expiry: 100)
        self.store.set(octets("a"), "y", stamp: self.stamp(2))
        self.store.purge(nowMilliseconds: 200)
        #expect(self.store.get("a", now: 200) == "y")
    }

    @Test("the retained store purges an expired tombstone, and ignores that tombstone if it arrives again")
    func purgesTombstones() {
        self.store.set(octets("a"), "", stamp: self.stamp(1), now: 100)
        self.store.set(octets("b"), "", stamp: self.stamp(1), now: 101)
        self.store.purge(nowMilliseconds: 1100)
        #expect(self.store.dump == ["b \(1 << 16) "])
        #expect(self.store.set(octets("a"), "", stamp: self.stamp(1), expiry: 1100, now: 1100) == .superseded)
        #expect(self.store.tombstoneCount == 1)
    }

    @Test("a retained tombstone's lifetime counts from its arrival, even if its timestamp is in the past or future")
    func tombstonesOfWrongClocks() {
        for (topic, stamp) in [("behind", 1), ("ahead", 1_000_000_000)] as [(String, UInt64)] {
            self.store.set(octets(topic), "", stamp: self.stamp(stamp), now: 50_000)
        }
        self.store.purge(nowMilliseconds: 50_999)
        #expect(self.store.tombstoneCount == 2)
        self.store.purge(nowMilliseconds: 51_000)
        #expect(self.store.tombstoneCount == 0)
    }

    @Test(
        "a retained tombstone from a peer expires at the earlier of the peer's deadline and the local deadline"
    )
    func tombstonesOfPeers() {
        self.store.set(octets("short"), "", stamp: self.stamp(1), expiry: 5_100, origin: .peer, now: 5_000)
        self.store.set(octets("long"), "", stamp: self.stamp(1), expiry: 99_000, origin: .peer, now: 5_000)
        self.store.purge(nowMilliseconds: 5_100)
        #expect(self.store.dump == ["long \(1 << 16) "])
        self.store.purge(nowMilliseconds: 6_000)
        #expect(self.store.dump == [])
    }

    @Test("a tombstone that has already expired on arrival still deletes the topic's retained message")
    func lateTombstoneClears() {
        self.store.set(octets("a"), "x", stamp: self.stamp(1))
        #expect(self.store.set(octets("a"), "", stamp: self.stamp(2), expiry: 4_000, now: 5_000) == .stored)
        #expect(self.store.dump == [])
    }

    @Test("a retained message is kept until its own expiry, even if it has expired on a peer whose clock is ahead")
    func prematureTombstone() {
        self.store.set(octets("a"), "x", stamp: self.stamp(1), expiry: 10_000)
        #expect(self.store.set(octets("a"), "", stamp: self.stamp(1), origin: .peer, now: 5_000) == .superseded)
        #expect(self.store.get("a", now: 9_999) == "x")
        #expect(self.store.set(octets("a"), "", stamp: self.stamp(2), origin: .peer, now: 5_000) == .stored)
    }

    @Test("a purge of the retained store removes a limited number of entries, and reports whether it has finished")
    func boundedPurge() {
        for index in 0..<10 {
            self.store.set(octets("t\(index)"), "", stamp: self.stamp(UInt64(index)))
        }
        #expect(!self.store.purge(nowMilliseconds: 9999, limit: 4))
        #expect(self.store.tombstoneCount == 6)
        #expect(self.store.purge(nowMilliseconds: 9999, limit: 10))
        #expect(self.store.tombstoneCount == 0)
    }

    @Test("if a topic's retained message is replaced many times, only the last message's expiry time applies")
    func manyDeadlines() {
        for index in 1...5000 as ClosedRange<UInt64> {
            self.store.set(octets("a"), "x", stamp: self.stamp(index), expiry: 1_000_000 + index)
        }
        #expect(self.store.get("a", now: 1_004_999) == "x")
        self.store.purge(nowMilliseconds: 1_005_000)
        #expect(self.store.get("a", now: 1_004_999) == nil)
        self.store.purge(nowMilliseconds: 1_006_000)
        #expect(self.store.dump == [])
    }
}
