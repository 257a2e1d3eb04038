import Dispatch
import Synchronization

/// Checks a database that is in use, on a connection and thread of its own.
///
/// It finds corruption that row checksums cannot reveal, such as rows that a corrupt page no longer lists.
final class BackgroundCheck: Sendable {
    /// A scrub reads this much at a time, and at most 8 MiB a second, so that writes are not delayed.
    private static let stepBytes: Int = 256 << 10
    private static let stepPause: Duration = .milliseconds(32)
    /// A database of up to this size is checked even if its volume is low on space.
    private static let smallBytes: Int = 64 << 20

    private let directory: String
    private let isRunning = Atomic<Bool>(false)
    private let isStopped = Atomic<Bool>(false)
    /// The database's file, from the first scrub until `close`.
    private let file = Mutex<BlockReader?>(nil)

    init(directory: String) {
        self.directory = directory
    }

    /// Does nothing if a check is scheduled or running.
    ///
    /// - Parameter onCorruption: called on any thread.
    func start(afterSeconds delay: Int, onCorruption: @escaping @Sendable (DatabaseError) -> Void) {
        guard !self.isRunning.exchange(true, ordering: .relaxed) else { return }
        DispatchQueue.global(qos: .background).asyncAfter(deadline: .now() + .seconds(delay)) {
            if let error: DatabaseError = self.run() { onCorruption(error) }
            self.isRunning.store(false, ordering: .relaxed)
        }
    }

    /// Slowly reloads the kernel's cache of the database from the medium, and then checks the database.
    func scrub() async throws -> DatabaseError? {
        let size: Int = await Self.inBackground {
            self.file.withLock { (file) -> Int in
                // If the file cannot be opened, the check covers only the cache.
                if file == nil, !self.shouldStop { file = try? BlockReader.open(self.path) }
                file?.evict()
                return file?.size ?? 0
            }
        }
        for start in stride(from: 0, to: size, by: Self.stepBytes) {
            // The pause limits the read rate, which leaves the medium to the writes.
            try await Task.sleep(for: Self.stepPause)
            await Self.inBackground {
                // Read errors are ignored here, because the check that follows finds the unreadable blocks that are in
                // use.
                for offset in stride(from: start, to: min(size, start + Self.stepBytes), by: BlockReader.blockBytes) {
                    _ = self.file.withLock { $0?.block(at: offset) }
                }
            }
        }
        return await Self.inBackground { self.run() }
    }

    private static func inBackground<Value: Sendable>(_ body: @escaping @Sendable () -> Value) async -> Value {
        await withCheckedContinuation { continuation in
            DispatchQueue.global(qos: .background).async { continuation.resume(returning: body()) }
        }
    }

    /// Closes the file. Call this after the storage's own connection is closed, because it releases SQLite's locks.
    func close() {
        self.file.withLock { $0 = nil }
    }

    func stop() {
        self.isStopped.store(true, ordering: .relaxed)
    }

    private var path: String { self.directory + "/" + SQLiteStorage.fileName }
    private var shouldStop: Bool { self.isStopped.load(ordering: .relaxed) }

    private func run() -> DatabaseError? {
        // The write-ahead log grows for as long as the check reads.
        let hasRoom: Bool = DiskSpace.volume(at: self.directory)?.isLow != true
        guard !self.shouldStop, hasRoom || FileCopy.size(of: self.path) <= Self.smallBytes else { return nil }
        do {
            let database = try Database(path: self.path, .readOnly)
            try DatabaseCheck.run(on: database) { self.shouldStop }
            return nil
        } catch let error as DatabaseError where error.kind == .corrupt || error.isUnreadable {
            return !self.shouldStop && DiskProbe.succeeds(in: self.directory) ? error : nil
        } catch {
            // Any other failure also affects the storage's own connection, which reports it.
            return nil
        }
    }
}
