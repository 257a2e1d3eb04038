import Dispatch
import Synchronization

/// Checks a database that is in use, on a connection and thread of its own.
///
/// It finds what checksums cannot when rows are read one by one, such as rows that a corrupt page no longer lists.
final class BackgroundCheck: Sendable {
    private let directory: String
    private let isRunning = Atomic<Bool>(false)
    private let isStopped = Atomic<Bool>(false)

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

    func stop() {
        self.isStopped.store(true, ordering: .relaxed)
    }

    private var shouldStop: Bool { self.isStopped.load(ordering: .relaxed) }

    private func run() -> DatabaseError? {
        // The write-ahead log grows for as long as the check reads.
        guard !self.shouldStop, DiskSpace.volume(at: self.directory)?.isLow != true else { return nil }
        do {
            let database = try Database(path: self.directory + "/" + SQLiteStorage.fileName, .readOnly)
            try DatabaseCheck.run(on: database) { self.shouldStop }
            return nil
        } catch let error as DatabaseError where error.kind == .damaged {
            return !self.shouldStop && DiskProbe.succeeds(in: self.directory) ? error : nil
        } catch {
            // Any other failure also affects the storage's own connection, which reports it.
            return nil
        }
    }
}
