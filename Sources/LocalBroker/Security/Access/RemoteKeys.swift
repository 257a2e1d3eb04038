import Logging
import NIOCore
import NIOPosix
import Support
import Synchronization

/// Keeps the key set of a `JWTKeySource` current, as directed by `KeyFetchSchedule`. Shared by all shards.
final class RemoteKeys: Sendable {
    private struct State {
        var schedule: KeyFetchSchedule
        var keys: JWTKeySet?
        /// The latest fetch, which returns whether it succeeded.
        var fetch: Task<Bool, Never>?
        var timer: Task<Void, Never>?
        var isStopped: Bool = false
        var hasFetched: Bool = false
        var needsSaving: Bool = false
        /// Why the latest fetch failed. A repeated failure is logged once.
        var failure: String?
    }

    private let source: any JWTKeySource
    private let stored: StoredKeySet?
    private let logger: Logger
    private let state: Mutex<State>
    /// The callback runs under this lock, because it posts to event loops that are shut down after `stop` returns.
    private let onChange: Mutex<(@Sendable () -> Void)?> = Mutex(nil)

    /// Loads the stored set, if there is one.
    init(_ source: any JWTKeySource, refreshSeconds: Int, broker: BrokerConfiguration) {
        var stored: StoredKeySet?
        if case .directory(let path) = broker.storage {
            stored = StoredKeySet(directory: path, sourceIdentity: source.identity)
        }
        // Anybody can send tokens with unknown keys. If the key source hangs, such logins may occupy only half of the
        // login slots.
        let waitersMax: Int = max(1, broker.access.maximumPendingDecisions / 2)
        let refresh: TimeAmount = .seconds(Int64(max(1, refreshSeconds)))
        var state: State = State(schedule: KeyFetchSchedule(refresh: refresh, waitersMax: waitersMax))
        do throws(AccessFileError) {
            state.keys = try stored?.load()
        } catch {
            broker.logger.warning("ignoring the stored JWT keys: \(error)", metadata: ["file": "\(stored?.path ?? "")"])
        }
        self.source = source
        self.stored = stored
        self.logger = broker.logger
        self.state = Mutex(state)
    }

    /// The current set; nil if none has been fetched or stored.
    var keys: JWTKeySet? { self.state.withLock { $0.keys } }

    /// Fetches in the background, now and periodically.
    func start(onChange: @escaping @Sendable () -> Void) {
        self.onChange.withLock { $0 = onChange }
        let timer: Task<Void, Never> = Task {
            while !Task.isCancelled {
                let succeeded: Bool = await self.refresh()
                let delay: TimeAmount = self.state.withLock { $0.schedule.delay(afterSuccess: succeeded) }
                // Poll, because the issuer does not announce new keys. The sleep throws only on cancellation, which
                // ends the loop.
                try? await Task.sleep(nanoseconds: UInt64(delay.nanoseconds))
            }
        }
        self.state.withLock { $0.timer = timer }
    }

    func stop() {
        self.onChange.withLock { $0 = nil }
        let last: State = self.state.withLock { state in
            state.isStopped = true
            return state
        }
        last.timer?.cancel()
        last.fetch?.cancel()
    }

    /// Performs a periodic fetch and returns whether it succeeded.
    func refresh() async -> Bool {
        let fetch: Task<Bool, Never>? = self.state.withLock { state in
            if state.schedule.onTimer() { self.beginFetch(&state) }
            return state.fetch
        }
        return await fetch?.value ?? false
    }

    /// The set to verify a token with, fetched first if the token names an unknown key.
    ///
    /// - Returns: nil if the token cannot be checked at the moment.
    func keys(for token: [UInt8]) async -> JWTKeySet? {
        let kid: String? = JWTKeySet.kid(of: token)
        // A fetch that is already running may have begun before the key was published. If the key is still unknown
        // after that fetch, try once more.
        for _ in 0..<2 {
            let (action, fetch): (KeyFetchSchedule.LoginAction, Task<Bool, Never>?) = self.state.withLock { state in
                if state.keys?.covers(kid: kid) == true { return (.useCurrentKeys, nil) }
                let action: KeyFetchSchedule.LoginAction = state.schedule.onUnknownKey(now: NIODeadline.now())
                if action == .fetch { self.beginFetch(&state) }
                return (action, state.fetch)
            }
            if action == .refuse { return nil }
            if action == .useCurrentKeys { break }
            let succeeded: Bool = await fetch?.value ?? false
            if action == .fetch || !succeeded { break }
        }
        return self.keys
    }

    /// The task is unstructured, so that one client's disconnection does not cancel the fetch for the others.
    private func beginFetch(_ state: inout State) {
        guard !state.isStopped else { return }
        state.fetch = Task {
            let succeeded: Bool = await self.fetch()
            self.state.withLock { $0.schedule.onFetchEnded() }
            return succeeded
        }
    }

    private func fetch() async -> Bool {
        do throws(AccessFileError) {
            let document: [UInt8] = try await self.source.fetch()
            guard !Task.isCancelled else { return false }
            self.use(try JWTKeySet(fetched: document))
            await self.save(document)
            return true
        } catch {
            if !Task.isCancelled { self.report(error.description) }
            return false
        }
    }

    private func use(_ keys: JWTKeySet) {
        let isChanged: Bool = self.keys?.hasSameKeys(as: keys) != true
        let wasHealthy: Bool = self.state.withLock { state in
            let wasHealthy: Bool = state.hasFetched && state.failure == nil
            state.hasFetched = true
            state.failure = nil
            state.keys = keys
            if isChanged { state.needsSaving = true }
            return wasHealthy
        }
        if isChanged {
            self.onChange.withLock { $0?() }
            keys.logWarnings(self.logger)
        }
        if isChanged || !wasHealthy { self.logger.notice("loaded JWT keys from --jwt-key-url") }
    }

    private func save(_ document: [UInt8]) async {
        guard let stored: StoredKeySet = self.stored, self.state.withLock({ $0.needsSaving }) else { return }
        do {
            try await NIOThreadPool.singleton.runIfActive { try stored.save(document) }
            self.state.withLock { $0.needsSaving = false }
        } catch {
            guard !Task.isCancelled else { return }
            self.logger.warning(
                "cannot store the JWT keys: \(plainDescription(of: error)); retrying after the next fetch",
                metadata: ["file": "\(stored.path)"]
            )
        }
    }

    private func report(_ failure: String) {
        let previous: String? = self.state.withLock { exchange(&$0.failure, with: failure) }
        guard previous != failure else { return }
        let effect: String =
            self.keys == nil ? "tokens that need them are refused until a fetch succeeds" : "keeping the previous keys"
        self.logger.warning("cannot fetch JWT keys from --jwt-key-url: \(failure); \(effect)")
    }
}
