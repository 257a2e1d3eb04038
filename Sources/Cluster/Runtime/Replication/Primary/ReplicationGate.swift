import LocalBroker
import Synchronization

/// The state shared by the storage writer's task and the link loop: which pages to read, and whether the writer must
/// wait for the replicas.
final class ReplicationGate: Sendable {
    private struct State {
        /// Bytes that were handed over and that the link loop has not taken yet.
        var untaken = 0
        /// The replicas have too many unconfirmed bytes.
        var isFull = false
        var waiting: CheckedContinuation<Void, Never>?
        /// The last batch whose messages may be acknowledged; nil while acknowledgements do not wait for any replica.
        var released: UInt64?
        var reads: [(read: StorageRead, generation: UInt64)] = []

        var isClosed: Bool { self.isFull || self.untaken >= ReplicationGate.untakenMax }

        mutating func open() -> CheckedContinuation<Void, Never>? { self.isClosed ? nil : self.waiting.take() }
    }

    private static let untakenMax = 8 << 20

    private let state = Mutex(State())

    // MARK: On the writer's task

    func onHandedOver(_ bytes: Int) {
        self.state.withLock { $0.untaken += bytes }
    }

    /// Waits while the replicas are too far behind.
    func pass() async {
        await withCheckedContinuation { continuation in
            let isClosed = self.state.withLock { state in
                if state.isClosed { state.waiting = continuation }
                return state.isClosed
            }
            if !isClosed { continuation.resume() }
        }
    }

    var released: UInt64? { self.state.withLock { $0.released } }

    var wantedRead: StorageRead? { self.state.withLock { $0.reads.first?.read } }

    /// The oldest requested page has been read.
    ///
    /// - Returns: the generation that requested it.
    func onRead() -> UInt64? {
        self.state.withLock { $0.reads.isEmpty ? nil : $0.reads.removeFirst().generation }
    }

    // MARK: On the link loop

    func onTaken(_ bytes: Int) {
        self.state.withLock { state in
            state.untaken -= bytes
            return state.open()
        }?.resume()
    }

    func setReleased(_ batch: UInt64?) {
        self.state.withLock { $0.released = batch }
    }

    func setFull(_ isFull: Bool) {
        self.state.withLock { state in
            state.isFull = isFull
            return state.open()
        }?.resume()
    }

    func want(_ read: StorageRead, generation: UInt64) {
        self.state.withLock { $0.reads.append((read, generation)) }
    }
}
