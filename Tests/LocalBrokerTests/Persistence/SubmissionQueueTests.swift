import TestSupport
import Testing

@testable import LocalBroker

/// Tests that the submissions of several shards which form a group are written together.
@Suite("Groups of submissions from several shards")
struct SubmissionQueueTests {
    private func submission(_ number: UInt64, _ groups: StorageGroup...) -> StorageSubmission {
        StorageSubmission(
            entries: [],
            tickets: [StorageWriter.Ticket(shard: 0, number: number)],
            groups: groups
        )
    }

    private func group(_ number: UInt64, _ parts: Int = 2) -> StorageGroup {
        StorageGroup(number: number, parts: parts)
    }

    private func numbers(_ submissions: [StorageSubmission]) -> [UInt64] {
        submissions.flatMap(\.tickets).map(\.number)
    }

    @Test("a storage submission that is not part of a cross-shard group goes to the storage writer at once")
    func withoutGroup() {
        var queue = SubmissionQueue(shards: 2)
        #expect(self.numbers(queue.add(self.submission(1), from: 0)) == [1])
    }

    @Test("a cross-shard group of storage submissions goes to the storage writer only when its last part arrives")
    func lastPart() {
        var queue = SubmissionQueue(shards: 3)
        let group = self.group(1, 3)
        #expect(queue.add(self.submission(1, group), from: 0).isEmpty)
        #expect(queue.add(self.submission(2, group), from: 1).isEmpty)
        #expect(self.numbers(queue.add(self.submission(3, group), from: 2)) == [1, 2, 3])
    }

    @Test(
        "when a session changes shards, storage gets the old shard's changes before the new shard's changes",
        arguments: [0, 1]
    )
    func shardTransfer(source: Int) {
        var queue = SubmissionQueue(shards: 2)
        let group = StorageGroup(number: 1, parts: 2, source: source)
        #expect(queue.add(self.submission(2, group), from: 1 - source).isEmpty)
        #expect(queue.add(self.submission(3), from: 1 - source).isEmpty)
        #expect(self.numbers(queue.add(self.submission(1, group), from: source)) == [1, 2, 3])
    }

    private func enqueue(session: UInt64) -> JournalEntry {
        let delivery = Stored.Delivery(
            session: session,
            message: 7,
            qos: 1,
            packetID: 1,
            isReceived: false,
            retain: false,
            share: 0,
            identifier: 0,
            size: 0
        )
        return .enqueue(delivery, record: [])
    }

    @Test("if two shards delete each other's unwritten deliveries, storage gets the deliveries before their deletions")
    func crossedDeletions() {
        var queue = SubmissionQueue(shards: 2)
        let there = StorageGroup(number: 1, parts: 2, source: 0)
        let back = StorageGroup(number: 2, parts: 2, source: 1)
        var (first, second) = (self.submission(1, there, back), self.submission(2, there, back))
        first.entries = [self.enqueue(session: 1), .delete(.delivery(session: 2, message: 7))]
        second.entries = [self.enqueue(session: 2), .delete(.delivery(session: 1, message: 7))]
        #expect(queue.add(first, from: 0).isEmpty)
        let changes = queue.add(second, from: 1).flatMap(\.entries).map { entry in
            switch entry {
            case .enqueue(let delivery, _): "add \(delivery.session)"
            case .delete(.delivery(let session, _)): "delete \(session)"
            default: "\(entry)"
            }
        }
        #expect(changes == ["add 1", "add 2", "delete 1", "delete 2"])
    }

    @Test(
        "if two shards swap sessions, storage gets a delivery before the deletion of that delivery",
        arguments: [0, 1]
    )
    func exchangedSessions(source: Int) {
        var queue = SubmissionQueue(shards: 2)
        let there = StorageGroup(number: 1, parts: 2, source: 0)
        let back = StorageGroup(number: 2, parts: 2, source: 1)
        var (adding, deleting) = (self.submission(1, there, back), self.submission(2, there, back))
        adding.entries = [self.enqueue(session: 1)]
        deleting.entries = [.delete(.delivery(session: 1, message: 7))]
        #expect(queue.add(deleting, from: 1 - source).isEmpty)
        #expect(self.numbers(queue.add(adding, from: source)) == [1, 2])
    }

    @Test("a storage submission that waits for its cross-shard group delays only its own shard's later submissions")
    func order() {
        var queue = SubmissionQueue(shards: 2)
        #expect(queue.add(self.submission(1, self.group(1)), from: 0).isEmpty)
        #expect(queue.add(self.submission(2), from: 0).isEmpty)
        #expect(self.numbers(queue.add(self.submission(3), from: 1)) == [3])
        #expect(self.numbers(queue.add(self.submission(4, self.group(1)), from: 1)) == [1, 2, 4])
        #expect(self.numbers(queue.add(self.submission(5), from: 0)) == [5])
    }

    @Test("two cross-shard groups of storage submissions do not deadlock if the shards submit them in opposite orders")
    func overlappingGroups() {
        var queue = SubmissionQueue(shards: 2)
        #expect(queue.add(self.submission(1, self.group(1)), from: 0).isEmpty)
        #expect(queue.add(self.submission(2, self.group(2)), from: 1).isEmpty)
        #expect(queue.add(self.submission(3, self.group(2)), from: 0).isEmpty)
        #expect(self.numbers(queue.add(self.submission(4, self.group(1)), from: 1)) == [1, 3, 2, 4])
    }

    @Test("a complete cross-shard group of storage submissions waits for an earlier incomplete group on the same shard")
    func incomplete() {
        var queue = SubmissionQueue(shards: 3)
        #expect(queue.add(self.submission(1, self.group(1)), from: 0).isEmpty)
        #expect(queue.add(self.submission(2, self.group(2)), from: 0).isEmpty)
        #expect(queue.add(self.submission(3, self.group(2)), from: 1).isEmpty)
        #expect(self.numbers(queue.add(self.submission(4, self.group(1)), from: 2)) == [1, 2, 3, 4])
    }

    @Test("a storage submission that belongs to two cross-shard groups waits until both groups are complete")
    func severalGroups() {
        var queue = SubmissionQueue(shards: 3)
        #expect(queue.add(self.submission(1, self.group(1), self.group(2)), from: 0).isEmpty)
        #expect(queue.add(self.submission(2, self.group(1)), from: 1).isEmpty)
        #expect(self.numbers(queue.add(self.submission(3, self.group(2)), from: 2)) == [1, 2, 3])
    }

    @Test(
        "a long chain of overlapping cross-shard groups goes to storage only when complete, and takes linear time"
    )
    func longChain() {
        var queue = SubmissionQueue(shards: 3)
        #expect(queue.add(self.submission(0, self.group(1)), from: 0).isEmpty)
        for number in UInt64(1)..<3_000 {
            let submission = self.submission(number, self.group(number), self.group(number + 1))
            #expect(queue.add(submission, from: Int(number % 3)).isEmpty)
        }
        #expect(queue.add(self.submission(3_000, self.group(3_000)), from: 0).count == 3_001)
        #expect(queue.examinedGroups <= 2 * 3_000)
    }

    @Test("in a random sequence, a storage submission waits exactly when it depends on an incomplete cross-shard group")
    func randomGroups() {
        var generator = SplitMix64(seed: 1)
        var queue = SubmissionQueue(shards: 4)
        var due: [[StorageGroup]] = [[], [], [], []]
        var held: [(shard: Int, number: UInt64, groups: [StorageGroup])] = []
        for number in UInt64(1)...500 {
            let shard = Int.random(in: 0..<4, using: &generator)
            var submission = self.submission(number)
            swap(&submission.groups, &due[shard])
            let others = (0..<4).filter { $0 != shard && Int.random(in: 0..<6, using: &generator) == 0 }
            if !others.isEmpty {
                let group = self.group(number, others.count + 1)
                submission.groups.append(group)
                for other in others { due[other].append(group) }
            }
            held.append((shard, number, submission.groups))

            var (groups, blocked) = (Set(due.joined()), Set<UInt64>())
            while let next = held.first(where: { each in
                !blocked.contains(each.number)
                    && (!groups.isDisjoint(with: each.groups)
                        || held.contains {
                            $0.shard == each.shard && $0.number < each.number && blocked.contains($0.number)
                        })
            }) {
                blocked.insert(next.number)
                groups.formUnion(next.groups)
            }
            let expected = held.map(\.number).filter { !blocked.contains($0) }
            #expect(self.numbers(queue.add(submission, from: shard)).sorted() == expected)
            held.removeAll { !blocked.contains($0.number) }
        }
    }
}
