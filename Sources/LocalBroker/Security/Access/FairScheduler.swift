import NIOCore
import Synchronization

/// Schedules expensive work fairly. Concurrency is limited, and the waiting client addresses take turns. A login thus
/// waits for at most one login of each other address, however many those addresses send.
final class FairScheduler: Sendable {
    private struct Waiter {
        var number: UInt64
        var continuation: CheckedContinuation<Bool, Never>
    }

    private struct State {
        var free: Int
        var lastNumber: UInt64 = 0
        var waiters: [AddressOrigin?: CircularBuffer<Waiter>] = [:]
        /// The waiting addresses, each once, in the order of their turns.
        var order: CircularBuffer<AddressOrigin?> = CircularBuffer()

        mutating func add(_ waiter: Waiter, _ origin: AddressOrigin?) {
            if self.waiters[origin, default: CircularBuffer()].isEmpty { self.order.append(origin) }
            self.waiters[origin, default: CircularBuffer()].append(waiter)
        }

        /// Removes and returns the next waiter.
        mutating func next() -> Waiter? {
            guard let origin = self.order.popFirst(), let waiter = self.waiters[origin]?.popFirst() else { return nil }
            if self.waiters[origin]?.isEmpty == true {
                self.waiters[origin] = nil
            } else {
                self.order.append(origin)
            }
            return waiter
        }

        /// Removes a waiter that was cancelled.
        mutating func remove(_ number: UInt64, _ origin: AddressOrigin?) -> Waiter? {
            guard let index = self.waiters[origin]?.firstIndex(where: { $0.number == number }) else { return nil }
            let waiter = self.waiters[origin]?.remove(at: index)
            if self.waiters[origin]?.isEmpty == true {
                self.waiters[origin] = nil
                self.order.removeAll { $0 == origin }
            }
            return waiter
        }
    }

    private let state: Mutex<State>

    /// - Parameter count: the maximum number of concurrent jobs.
    init(count: Int) {
        self.state = Mutex(State(free: count))
    }

    /// The number of waiting jobs.
    var waitingCount: Int { self.state.withLock { $0.waiters.values.reduce(0) { $0 + $1.count } } }

    /// Runs `body` when its turn comes; nil if the task is cancelled first.
    func run<Value>(for origin: AddressOrigin?, _ body: () async -> Value) async -> Value? {
        guard await self.enter(origin) else { return nil }
        defer { self.leave() }
        return await body()
    }

    private func enter(_ origin: AddressOrigin?) async -> Bool {
        let number = self.state.withLock { state in
            state.lastNumber += 1
            return state.lastNumber
        }
        return await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let mayProceed: Bool? = self.state.withLock { state in
                    // Checked under the lock, so that a later cancellation finds the task among the waiters.
                    if Task.isCancelled { return false }
                    if state.free > 0 {
                        state.free -= 1
                        return true
                    }
                    state.add(Waiter(number: number, continuation: continuation), origin)
                    return nil
                }
                if let mayProceed { continuation.resume(returning: mayProceed) }
            }
        } onCancel: {
            self.state.withLock { $0.remove(number, origin) }?.continuation.resume(returning: false)
        }
    }

    private func leave() {
        let next = self.state.withLock { state in
            let next = state.next()
            if next == nil { state.free += 1 }
            return next
        }
        next?.continuation.resume(returning: true)
    }
}
