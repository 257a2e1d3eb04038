import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("The memory of an idle session")
struct SessionMemoryTests {
    private func makeSession() -> Session {
        let location = SessionShardMap.Location(shard: 0, token: 1)
        return Session(clientID: ClientID(text: "idle"), slot: 0, location: location, SessionLifecycle(.present))
    }

    /// The labels of the `OnDemand` fields that have an allocation, in the session and in its state.
    private func allocatedFields(of session: Session) -> Set<String> {
        let fields = Array(Mirror(reflecting: session).children) + Mirror(reflecting: session.state).children
        return Set(fields.filter { ($0.value as? any Allocating)?.isAllocated == true }.compactMap(\.label))
    }

    @Test("a session object takes at most 792 bytes")
    func instanceSize() {
        func end<Field>(of _: Field.Type, after offset: Int) -> Int {
            let alignment = MemoryLayout<Field>.alignment
            return (offset + alignment - 1) / alignment * alignment + MemoryLayout<Field>.size
        }
        // The fields follow an object header of 16 bytes.
        var size = 16
        for field in Mirror(reflecting: self.makeSession()).children {
            let fieldType: any Any.Type = type(of: field.value)
            size = end(of: fieldType, after: size)
        }
        #expect(size > MemoryLayout<SessionState>.size)
        #expect(size <= 792)
    }

    @Test("the timer of an offline session takes at most 24 bytes")
    func timerSize() {
        #expect(MemoryLayout<Shard.Timer>.stride <= 24)
    }

    @Test("a session's subscriptions match a dictionary after each of a random sequence of changes")
    func subscriptions() {
        var random = SplitMix64(seed: 1)
        let filters = (0..<3).map { FilterKey([97 + $0]) }
        var subscriptions = HeldSubscriptions()
        var expected: [FilterKey: HeldSubscription] = [:]
        for _ in 0..<1_000 {
            let (before, expectedBefore) = (subscriptions, expected)
            let filter = filters[Int.random(in: filters.indices, using: &random)]
            let held = HeldSubscription(options: .init(rawValue: 1), identifier: .random(in: 0...1, using: &random))
            let isAdded = Bool.random(using: &random)
            let previous =
                isAdded ? subscriptions.updateValue(held, forKey: filter) : subscriptions.removeValue(forKey: filter)
            expected[filter] = isAdded ? held : nil
            #expect(previous == expectedBefore[filter])
            #expect(filters.map { subscriptions[$0] } == filters.map { expected[$0] })
            #expect(subscriptions.count == expected.count && subscriptions.isEmpty == expected.isEmpty)
            #expect(Dictionary(uniqueKeysWithValues: subscriptions.map { ($0.key, $0.value) }) == expected)
            var iterated: [FilterKey] = []
            for (key, _) in subscriptions { iterated.append(key) }
            #expect(iterated == subscriptions.indices.map { subscriptions[$0].key })
            #expect((subscriptions == before) == (expected == expectedBefore))
            var rebuilt = HeldSubscriptions()
            for (key, value) in expected { rebuilt[key] = value }
            #expect(rebuilt == subscriptions && subscriptions == rebuilt)
        }
    }

    @Test("a session allocates its occasional fields when one is set, and frees them when the last one is reset")
    func occasionalFields() {
        let changes: [(set: (Session) -> Void, reset: (Session) -> Void)] = [
            ({ $0.occasional.onWanted = {} }, { _ = $0.occasional.onWanted.take() }),
            ({ $0.occasional.displacement.count += 1 }, { $0.occasional.displacement = (0, 0) }),
            ({ $0.occasional.nextExpirySearch = .distantFuture }, { $0.occasional.nextExpirySearch = .distantPast }),
            ({ $0.occasional.drops = RecentDrops() }, { $0.occasional.drops = nil }),
            (
                { $0.state.occasional.suspendedShares.insert(FilterKey([97])) },
                { $0.state.occasional.suspendedShares.removeAll() }
            ),
            ({ _ = $0.state.occasional.owedReleases.insert(7) }, { _ = $0.state.occasional.owedReleases.remove(7) }),
            (
                { _ = $0.state.occasional.carriedIdentifiers.insert(7) },
                { _ = $0.state.occasional.carriedIdentifiers.remove(7) }
            ),
            (
                { $0.occasional.replicaAwaitedUntil = .distantFuture },
                { $0.occasional.replicaAwaitedUntil = .distantPast }
            ),
            ({ $0.state.occasional.importMark = 1 }, { $0.state.occasional.importMark = 0 }),
            ({ $0.state.occasional.mergeEpoch = 1 }, { $0.state.occasional.mergeEpoch = 0 }),
            ({ $0.state.ledger = SessionLedger() }, { $0.state.ledger = nil }),
            ({ $0.state.history = DeliveryHistory() }, { $0.state.history = nil }),
        ]
        let session = self.makeSession()
        for change in changes {
            change.set(session)
            #expect(self.allocatedFields(of: session).count == 1)
            change.reset(session)
            #expect(self.allocatedFields(of: session).isEmpty)
        }
        for change in changes { change.set(session) }
        for change in changes {
            #expect(!self.allocatedFields(of: session).isEmpty)
            change.reset(session)
        }
        #expect(self.allocatedFields(of: session).isEmpty)
    }

    @Test("changing a copy of a session's state leaves the original's occasional fields unchanged")
    func copies() {
        var original = SessionState()
        original.ledger = SessionLedger()
        _ = original.occasional.owedReleases.insert(1)
        var copy = original
        copy.ledger?.releasesFirst = true
        _ = copy.occasional.owedReleases.insert(2)
        #expect(original.ledger?.releasesFirst == false && copy.ledger?.releasesFirst == true)
        #expect(original.occasional.owedReleases.all == [1] && copy.occasional.owedReleases.all == [1, 2])
    }

    @Test("changing a field that is allocated on demand does not copy its collections")
    func changesInPlace() {
        var field = OnDemand<[Int]?>()
        field.wrappedValue = [0, 0]
        // The address is only compared, never read.
        let address = { field.wrappedValue?.withUnsafeBytes { Int(bitPattern: $0.baseAddress) } }
        let before = address()
        field.wrappedValue?[0] = 1
        #expect(address() == before)
        #expect(field.wrappedValue == [1, 0])
    }

    @Test("modifying an optional field changes it in place, leaves its copies unchanged, and skips a missing value")
    func modifies() {
        var field = OnDemand<[Int]?>()
        #expect(field.modify { $0.count } == nil && field.read { $0.count } == nil && !field.isAllocated)
        field.wrappedValue = [0, 0]
        // The address is only compared, never read.
        let address = { (values: [Int]) in values.withUnsafeBytes { Int(bitPattern: $0.baseAddress) } }
        let before = field.read(address)
        field.modify { $0[0] = 1 }
        #expect(field.read(address) == before)
        let copy = field
        field.modify { $0[1] = 2 }
        #expect(field.wrappedValue == [1, 2] && copy.wrappedValue == [1, 0])
    }

    @Test("an offline session frees its queue's buffers only if they are empty, and continues its packet identifiers")
    func emptyBuffers() {
        var state = SessionState()
        for packetID in [1, 2] as [UInt16] {
            withMessage(payload: "kept") {
                state.queue.append($0, SendOptions(qos: .atLeastOnce))
            }
            _ = state.received.insert(packetID)
            state.releaseEmptyBuffers()
            state.queue.sendNext { _, record in MessageRecord.read(record)?.payloadText == "kept" }
            #expect(state.queue.onAck(packetID) == true)
            #expect(state.received.remove(packetID) == true)
            #expect(state.queue.reservedBytes > 0)
            state.releaseEmptyBuffers()
            #expect(state.queue.reservedBytes == 0)
            #expect(state.queue.entries.capacity == SessionQueue().entries.capacity)
        }
    }
}

private protocol Allocating {
    var isAllocated: Bool { get }
}

extension OnDemand: Allocating {}
