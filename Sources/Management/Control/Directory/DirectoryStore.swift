import LocalBroker
import Logging
import Support

/// The only writer of a node's directory. Changes apply to logins at once, and are then enforced on connected clients
/// and stored, independently of each other.
actor DirectoryStore {
    /// The state of one of the two jobs that follow a change: enforcing it or writing it to storage.
    private struct Job {
        var keys: Set<DirectoryKey> = []
        var isRunning: Bool = false
        /// The journal's sequence number up to which the job has been attempted.
        var sequence: UInt64 = 0
    }

    private let shared: SharedDirectory
    private let enforce: @Sendable (Set<DirectoryKey>) async -> Void
    /// Nil without storage.
    private let write: (@Sendable ([DirectoryRecord]) async throws -> Void)?
    private let logger: Logger
    private let progress: AsyncCondition = AsyncCondition()
    private var journal: DirectoryJournal = DirectoryJournal(process: UInt64.random(in: .min ... .max))
    private var enforcing: Job = Job()
    private var writing: Job = Job()
    private var storedSequence: UInt64 = 0
    private var isStopped: Bool = false

    init(
        _ shared: SharedDirectory,
        logger: Logger,
        enforce: @escaping @Sendable (Set<DirectoryKey>) async -> Void,
        write: (@Sendable ([DirectoryRecord]) async throws -> Void)?
    ) {
        self.shared = shared
        self.logger = logger
        self.enforce = enforce
        self.write = write
    }

    /// A copy-on-write snapshot of the directory, which can be used without holding the lock that logins need.
    nonisolated var snapshot: Directory { self.shared.read { $0 } }

    var position: DirectorySyncRequest.Position { self.journal.position }
    var isFailing: Bool { self.storedSequence < self.writing.sequence }

    func changes(after position: DirectorySyncRequest.Position?, digest: UInt64) -> DirectorySyncRequest.Response {
        self.journal.changes(after: position, digest: digest, in: self.snapshot)
    }

    func apply(_ change: DirectoryChange, now: Int64, isDryRun: Bool) throws(DirectoryRefusal) -> [DirectoryKey] {
        guard !self.isStopped else { throw DirectoryRefusal(.unavailable, "the node is stopping; use another node") }
        var directory: Directory = self.snapshot
        var generator: SystemRandomNumberGenerator = SystemRandomNumberGenerator()
        let keys: [DirectoryKey] = try directory.apply(change, now: now, using: &generator)
        if !isDryRun { self.publish(directory, changed: keys) }
        return keys
    }

    /// - Returns: the number of changed records; nil if the node is stopping.
    func merge(_ records: [DirectoryRecord]) -> Int? {
        guard !self.isStopped else { return nil }
        var directory: Directory = self.snapshot
        let keys: [DirectoryKey] = directory.merge(records)
        self.publish(directory, changed: keys)
        return keys.count
    }

    /// Waits until all changes so far are enforced and their write has been attempted.
    func settle(within limit: Duration) async -> DirectorySyncRequest.Receipt.State {
        let sequence: UInt64 = self.journal.position.sequence
        self.startWriting()
        let isSettled: Bool = await self.progress.wait(atMost: limit) {
            self.enforcing.sequence >= sequence && (self.storedSequence >= sequence || !self.writing.isRunning)
        }
        guard isSettled else { return .inProgress }
        return self.write != nil && self.storedSequence >= sequence ? .stored : .memoryOnly
    }

    /// Waits until all changes so far are enforced.
    func awaitEnforcement(within limit: Duration) async {
        let sequence: UInt64 = self.journal.position.sequence
        await self.progress.wait(atMost: limit) { self.enforcing.sequence >= sequence }
    }

    /// Rejects further changes and completes the earlier ones. Must precede the broker's stop.
    func stop() async {
        self.isStopped = true
        guard await self.settle(within: .seconds(5)) != .stored, self.isFailing else { return }
        self.logger.error(
            "stopping with user directory changes that could not be stored; they are lost unless a peer has them"
        )
    }

    /// Writes the records that are not yet stored, including those of a failed write.
    func startWriting() {
        guard !self.writing.isRunning, !self.writing.keys.isEmpty else { return }
        self.writing.isRunning = true
        Task { await self.writeChanges() }
    }

    private func publish(_ directory: Directory, changed keys: [DirectoryKey]) {
        guard !keys.isEmpty else { return }
        self.shared.update { $0 = directory }
        self.journal.append(keys)
        self.enforcing.keys.formUnion(keys)
        if !self.enforcing.isRunning {
            self.enforcing.isRunning = true
            Task { await self.enforceChanges() }
        }
        if self.write != nil { self.writing.keys.formUnion(keys) }
        self.startWriting()
    }

    private func enforceChanges() async {
        while !self.enforcing.keys.isEmpty {
            let sequence: UInt64 = self.journal.position.sequence
            await self.enforce(exchange(&self.enforcing.keys, with: []))
            self.enforcing.sequence = sequence
            self.progress.broadcast()
        }
        self.enforcing.isRunning = false
    }

    private func writeChanges() async {
        repeat {
            let sequence: UInt64 = self.journal.position.sequence
            let keys: Set<DirectoryKey> = exchange(&self.writing.keys, with: [])
            let directory: Directory = self.snapshot
            do {
                try await self.write?(keys.compactMap { directory.record(for: $0) })
                if self.isFailing { self.logger.notice("user directory writes recovered; all changes are stored") }
                self.storedSequence = sequence
            } catch {
                self.writing.keys.formUnion(keys)
                if !self.isFailing {
                    self.logger.error(
                        "cannot store user directory changes; enforcing them from memory and retrying",
                        metadata: ["reason": "\(plainDescription(of: error))"]
                    )
                }
            }
            self.writing.sequence = sequence
            self.progress.broadcast()
        } while self.writing.sequence < self.journal.position.sequence
        self.writing.isRunning = false
    }
}
