import NIOCore

@testable import DunlinStorage
@testable import LocalBroker

/// A data directory as its process sees it: each request takes time, and the last writes before a kill may be lost.
struct VirtualStorage: Storage, @unchecked Sendable {
    /// The storage that outlives the process.
    let disk: any Storage
    let loop: VirtualLoop
    /// The simulation's only thread owns all of this state.
    unowned let simulation: ClusterSimulation
    let delayMaxMilliseconds: Double
    let identifiers: StorageIdentifiers
    let drive: VirtualDrive

    func write(_ changes: [StorageChange], isDurable: Bool) async throws {
        self.identifiers.onWrite(changes)
        try await self.wait()
        try await self.drive.write(changes, on: self.loop)
        // The tasks of dead processes are resumed when the simulation ends. They must not write then, because a check
        // may still be reading the disk.
        guard !self.loop.isDead else { throw CancellationError() }
        try await self.disk.write(changes, isDurable: isDurable)
        try await self.wait()
    }

    func read(_ table: StorageTable, after key: StorageKey?, limit: Int) async throws -> [StoredValue] {
        try await self.drive.respond(on: self.loop)
        try await self.wait()
        return try await self.disk.read(table, after: key, limit: limit)
    }

    func messages(_ numbers: [UInt64]) async throws -> [Stored.Message] {
        try await self.drive.respond(on: self.loop)
        try await self.wait()
        return try await self.disk.messages(numbers)
    }

    func close() async throws {}

    private func wait() async throws {
        guard !self.loop.isDead else { throw CancellationError() }
        let delay = Double.random(in: 0...self.delayMaxMilliseconds, using: &self.simulation.diskGenerator) * 1e6
        try await self.loop.scheduleTask(in: .nanoseconds(Int64(delay))) {}.futureResult.get()
    }
}

/// Runs a process's Swift tasks on its loop, so that they follow from the seed too.
final class VirtualExecutor: TaskExecutor, @unchecked Sendable {
    private let loop: VirtualLoop
    /// Jobs of a process that is gone.
    private var left: [UnownedJob] = []
    private var isEnding = false

    init(_ loop: VirtualLoop) {
        self.loop = loop
    }

    func enqueue(_ job: consuming ExecutorJob) {
        let job = UnownedJob(job)
        guard !self.isEnding else { return self.left.append(job) }
        let onDropped = { self.left.append(job) }
        self.loop.time.plan(at: self.loop.time.now, on: self.loop, onDropped: onDropped) {
            job.runSynchronously(on: self.asUnownedTaskExecutor())
        }
    }

    /// Lets the tasks of an ended process finish, as nothing else frees them.
    func end() {
        self.isEnding = true
        while let job = self.left.popLast() { job.runSynchronously(on: self.asUnownedTaskExecutor()) }
    }
}
