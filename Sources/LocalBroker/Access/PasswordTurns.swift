import NIOPosix

/// Where passwords are hashed for the embedding application: on threads of its own, a bounded number at a time.
///
/// While an authenticator judges a client, the client's address takes its turn with the others. So whoever sends one wrong
/// password after the other keeps nobody else waiting for long.
final class PasswordTurns: Sendable {
    /// For all of the process, which may have several brokers.
    static let shared = PasswordTurns(threads: AccessControl.passwordThreads(cores: ProcessorCores.available))

    /// The address of the client that is being judged; nil for what has nothing to do with a client.
    @TaskLocal static var origin: AddressOrigin?

    private let turns: FairTurns
    private let pool: NIOThreadPool

    /// Its threads never end.
    init(threads: Int) {
        self.turns = FairTurns(count: threads)
        self.pool = NIOThreadPool(numberOfThreads: threads)
        self.pool.start()
    }

    /// How much work waits for its turn.
    var waitingCount: Int { self.turns.waitingCount }

    /// Does some work on one of the threads; nil if the task is cancelled before.
    func run<Value: Sendable>(_ work: @escaping @Sendable () -> Value) async -> Value? {
        let value = await self.turns.run(for: Self.origin) {
            // This throws only if the task is cancelled.
            try? await self.pool.runIfActive(work)
        }
        return value ?? nil
    }
}
