/// Ties the submissions of several shards together: all are stored or none.
struct StorageGroup: Sendable, Hashable {
    var number: UInt64
    /// How many submissions belong to the group.
    var parts: Int
    /// For a session that changes shards, the shard that it leaves. That shard's submission must be applied first.
    var source: Int?
}

/// How soon a submission must be written. A write always includes all earlier submissions.
enum WriteUrgency: Sendable, Comparable {
    /// A bridge's QoS 0 messages, most of which are forwarded and deleted again before they are written.
    case transient
    /// The changes were never acknowledged. They join the next write.
    case background
    /// No acknowledgement waits for the changes, and losing them only repeats a QoS 1 delivery. They join the next
    /// write.
    case lazy
    /// Only message acknowledgements wait, so the commit window applies.
    case batched
    case immediate
}

/// The changes and reads that a shard submits at the end of a tick.
struct StorageSubmission: Sendable {
    var entries: [JournalEntry]
    var tickets: [StorageWriter.Ticket] = []
    /// Reads to carry out after everything submitted before is written.
    var reads: [TailRead] = []
    /// The groups that the submission belongs to.
    var groups: [StorageGroup] = []
    var urgency: WriteUrgency = .immediate
    /// A client or a transfer cannot continue until the submission is written.
    var skipsWriteDelay: Bool = false
    /// The estimated disk space for the submission's new messages. Set by the writer.
    var bytes: Int = 0
}

/// Holds submissions back until all parts of their groups have arrived, and keeps each shard's order. A value without
/// IO.
///
/// A QoS 2 message and its receipt must be stored together, or a crash could lose or duplicate the message. Its
/// receivers, however, may be on other shards than its publisher. Groups can overlap, so the queue releases the longest
/// prefix of each shard's submissions that splits no group.
///
/// Under load, overlapping groups can chain thousands of submissions. Adding one must not examine them all, because the
/// shards would then fall further behind, and the chain would never end.
struct SubmissionQueue: Sendable {
    /// Where a part of a group is. Positions count all submissions that the shard's queue has ever held.
    private typealias Part = (shard: Int, position: Int)

    private var queues: [[StorageSubmission]]
    /// The position of the first submission in each queue.
    private var starts: [Int]
    /// The parts that have arrived, for each group that is held.
    private var parts: [StorageGroup: [Part]] = [:]
    private var incomplete: Set<StorageGroup> = []
    /// How many groups have been examined, for tests of the cost.
    private(set) var examinedGroups: Int = 0

    init(shards: Int) {
        self.queues = Array(repeating: [], count: shards)
        self.starts = Array(repeating: 0, count: shards)
    }

    /// Adds a submission. Returns all that may be stored now, in order.
    mutating func add(_ submission: StorageSubmission, from shard: Int) -> [StorageSubmission] {
        if submission.groups.isEmpty, self.queues[shard].isEmpty { return [submission] }
        for group in submission.groups {
            self.parts[group, default: []].append((shard, self.starts[shard] + self.queues[shard].count))
            if self.parts[group]?.count == group.parts {
                self.incomplete.remove(group)
            } else {
                self.incomplete.insert(group)
            }
        }
        self.queues[shard].append(submission)
        guard let counts = self.releasableCounts(afterAddingTo: shard) else { return [] }
        let released = Self.interleave(zip(self.queues, counts).map { $0[..<$1] })
        for (shard, count) in counts.enumerated() {
            self.queues[shard].removeFirst(count)
            self.starts[shard] += count
        }
        for group in released.lazy.flatMap(\.groups) { self.parts[group] = nil }
        return released
    }

    /// How many submissions of each shard may be released.
    ///
    /// An incomplete group blocks its submissions and all later ones of their shards, and those block their other groups
    /// in turn. Only the new submission can have unblocked others, so the search ends as soon as that one is blocked.
    ///
    /// - Returns: nil if nothing may be released.
    private mutating func releasableCounts(afterAddingTo shard: Int) -> [Int]? {
        var counts = self.queues.map(\.count)
        var (incomplete, blocked) = (self.incomplete.makeIterator(), ArraySlice<StorageGroup>())
        while let group = incomplete.next() ?? blocked.popFirst() {
            self.examinedGroups &+= 1
            for part in self.parts[group, default: []] {
                guard part.shard != shard else { return nil }
                let index = part.position - self.starts[part.shard]
                guard index < counts[part.shard] else { continue }
                for submission in self.queues[part.shard][index..<counts[part.shard]] { blocked += submission.groups }
                counts[part.shard] = index
            }
        }
        return counts
    }

    /// Orders the shards' submissions so that a session's changes at its new shard follow those at its old one.
    private static func interleave(_ queues: [ArraySlice<StorageSubmission>]) -> [StorageSubmission] {
        var queues: [ArraySlice<StorageSubmission>] = queues
        var ordered: [StorageSubmission] = []
        var releasedGroups: Set<StorageGroup> = []
        var postponed: [JournalEntry] = []
        while let first: Int = queues.firstIndex(where: { !$0.isEmpty }) {
            let ready: Int? = queues.indices.first { (shard: Int) -> Bool in
                queues[shard].first?.groups.allSatisfy { ($0.source ?? shard) == shard || releasedGroups.contains($0) }
                    == true
            }
            // No shard is ready if shards have exchanged sessions within the same submissions.
            let shard: Int =
                ready ?? queues.indices.first { Self.prematureDeletions(of: $0, in: queues)?.isEmpty == true } ?? first
            let premature: Set<StorageKey>? = ready == nil ? Self.prematureDeletions(of: shard, in: queues) : nil
            var submission: StorageSubmission = queues[shard].removeFirst()
            if let premature {
                for entry in exchange(&submission.entries, with: []) {
                    if case .delete(let key) = entry, premature.contains(key) {
                        postponed.append(entry)
                    } else {
                        submission.entries.append(entry)
                    }
                }
            }
            for group in submission.groups where group.source == shard { releasedGroups.insert(group) }
            ordered.append(submission)
        }
        if !postponed.isEmpty { ordered[ordered.count - 1].entries += postponed }
        return ordered
    }

    /// The deliveries that a shard's next submission deletes, and another shard has yet to add.
    ///
    /// - Returns: nil if the shard has no submission.
    private static func prematureDeletions(
        of shard: Int,
        in queues: [ArraySlice<StorageSubmission>]
    ) -> Set<StorageKey>? {
        guard let next: StorageSubmission = queues[shard].first else { return nil }
        var deleted: Set<StorageKey> = []
        for case .delete(let key) in next.entries { deleted.insert(key) }
        var added: Set<StorageKey> = []
        for other in queues.indices where other != shard {
            for case .enqueue(let delivery, _) in queues[other].lazy.flatMap(\.entries) {
                added.insert(.delivery(session: delivery.session, message: delivery.message))
            }
        }
        return deleted.intersection(added)
    }
}
