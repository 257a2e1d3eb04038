import NIOPosix

/// Hashes passwords for the embedding application, on dedicated threads and a bounded number at a time.
///
/// Work that an authenticator starts for a client is scheduled fairly by the client's address. So a client that keeps
/// sending wrong passwords does not delay others for long.
final class PasswordHashPool: Sendable {
    /// Shared by all brokers in the process.
    static let shared = PasswordHashPool(threads: AccessControl.passwordThreads(cores: ProcessorCores.available))

    /// The address of the client being authenticated; nil for work that concerns no client.
    @TaskLocal static var origin: AddressOrigin?

    private let scheduler: FairScheduler
    private let pool: NIOThreadPool

    /// Starts the threads, which run until the process exits.
    init(threads: Int) {
        self.scheduler = FairScheduler(count: threads)
        self.pool = NIOThreadPool(numberOfThreads: threads)
        self.pool.start()
    }

    /// How much work waits for its turn.
    var waitingCount: Int { self.scheduler.waitingCount }

    /// Runs `work` on one of the pool's threads. Returns nil if the task is cancelled before the work starts.
    func run<Value: Sendable>(_ work: @escaping @Sendable () -> Value) async -> Value? {
        let value = await self.scheduler.run(for: Self.origin) {
            // This throws only if the task is cancelled.
            try? await self.pool.runIfActive(work)
        }
        return value ?? nil
    }
}
