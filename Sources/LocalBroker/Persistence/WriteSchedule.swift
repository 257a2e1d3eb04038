import NIOCore

/// Holds submissions, in order, until the most urgent of them is due. A value without IO or clock.
struct WriteSchedule: Sendable {
    /// How long lazy changes wait for another write.
    static let lazyTime: TimeAmount = .milliseconds(200)
    /// How long background changes wait. This leaves time to complete the write within a second.
    static let backgroundTime: TimeAmount = .milliseconds(900)
    /// How long transient changes wait. This leaves time to complete the write within two seconds.
    static let transientTime: TimeAmount = .milliseconds(1_700)

    private let postponesWrites: Bool
    private var window: CommitWindow?
    private var submissions: [StorageSubmission] = []
    private var changes: Int = 0
    private var bytes: Int = 0
    /// When the submissions must be taken: `.distantPast` for immediately, nil if there are none.
    private(set) var due: NIODeadline?

    /// - Parameters:
    ///   - postponesWrites: if false, all but transient submissions are due immediately.
    ///   - spacesCommits: whether batched submissions use a commit window.
    init(postponesWrites: Bool = true, spacesCommits: Bool = true) {
        self.postponesWrites = postponesWrites
        self.window = spacesCommits ? CommitWindow() : nil
    }

    var isEmpty: Bool { self.submissions.isEmpty }

    func isDue(now: NIODeadline) -> Bool { self.due.map { $0 <= now } ?? false }

    /// When the writer should check again: at `due`, or at the end of the commit window if that is earlier. An empty
    /// window counts too, so that submissions during it need not wake the writer.
    func nextCheck(now: NIODeadline) -> NIODeadline? {
        guard let end = self.window?.end, end > now else { return self.due }
        return min(end, self.due ?? end)
    }

    /// - Returns: the new value of `due` if it has become earlier, or if these submissions are due immediately.
    mutating func add(_ submissions: [StorageSubmission], now: NIODeadline) -> NIODeadline? {
        guard !submissions.isEmpty else { return nil }
        var urgency: WriteUrgency = .transient
        var changes: Int = 0
        for submission in submissions {
            urgency = max(urgency, submission.urgency)
            if !submission.tickets.isEmpty { urgency = max(urgency, .batched) }
            if !submission.reads.isEmpty { urgency = .immediate }
            changes += max(1, submission.entries.count)
            self.bytes += submission.bytes
        }
        if !self.postponesWrites, urgency != .transient { urgency = .immediate }
        self.submissions += submissions
        self.changes += changes
        if urgency == .batched { self.window?.onArrival() }
        let due: NIODeadline = self.deadline(for: urgency, now: now)
        guard due == .distantPast || due < (self.due ?? .distantFuture) else { return nil }
        self.due = due
        return due
    }

    /// Removes all submissions, whether or not they are due.
    mutating func take(now: NIODeadline) -> [StorageSubmission] {
        self.window?.onCommit(now: now)
        self.due = nil
        self.changes = 0
        self.bytes = 0
        return exchange(&self.submissions, with: [])
    }

    private func deadline(for urgency: WriteUrgency, now: NIODeadline) -> NIODeadline {
        guard self.changes < WriteDelay.countMax, self.bytes < WriteDelay.bytesMax else { return .distantPast }
        if urgency == .transient { return now + Self.transientTime }
        if urgency == .background { return now + Self.backgroundTime }
        if urgency == .lazy { return now + Self.lazyTime }
        if urgency == .batched, let end = self.window?.end, end > now { return end }
        return .distantPast
    }
}
