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
        let isCancelled = Atomic<Bool>(false)
        return await withTaskCancellationHandler {
            await Self.inBackground { self.run { isCancelled.load(ordering: .relaxed) } }
        } onCancel: {
            isCancelled.store(true, ordering: .relaxed)
        }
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

    /// Checks the database on the calling thread.
    ///
    /// The write-ahead log grows for as long as the check reads, and its checkpoint then needs as much space again.
    /// Without that space nothing could be deleted, so the check gives up once the log has grown too much.
    func run(until isCancelled: @escaping () -> Bool = { false }) -> DatabaseError? {
        let volume: DiskSpace? = DiskSpace.volume(at: self.directory)
        guard !self.shouldStop, volume?.isLow != true || FileCopy.size(of: self.path) <= Self.smallBytes else {
            return nil
        }
        let log: String = self.path + "-wal"
        let logBytesMax: Int = volume.map { FileCopy.size(of: log) + max($0.walLimit, $0.free / 8) } ?? .max
        do {
            let database = try Database(path: self.path, .readOnly)
            try DatabaseCheck.run(on: database) {
                self.shouldStop || isCancelled() || FileCopy.size(of: log) > logBytesMax
            }
            return nil
        } catch let error as DatabaseError where error.kind == .corrupt || error.isUnreadable {
            return !self.shouldStop && DiskProbe.succeeds(in: self.directory) ? error : nil
        } catch {
            // Any other failure also affects the storage's own connection, which reports it.
            return nil
        }
    }
}
