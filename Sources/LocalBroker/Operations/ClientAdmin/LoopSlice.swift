import NIOCore

/// One short slice of a long search through a loop's sessions. Clients' messages wait during a slice, so the search
/// pauses after each one.
struct LoopSlice {
    private static let time = TimeAmount.microseconds(20)
    /// The pause between slices. A loop reads its sockets only when no task is ready.
    fileprivate static let pause = TimeAmount.microseconds(5)
    /// The number of steps between two readings of the clock.
    private static let stepsUnwatched = 16

    private let end = NIODeadline.now() + Self.time
    private var steps = 0
    private let stepsMax: Int

    init(stepsMax: Int) {
        self.stepsMax = stepsMax
    }

    /// - Returns: whether the slice has time for another step.
    mutating func step(_ count: Int = 1) -> Bool {
        let before = self.steps / Self.stepsUnwatched
        self.steps += count
        guard self.steps < self.stepsMax else { return false }
        return self.steps / Self.stepsUnwatched == before || NIODeadline.now() < self.end
    }
}

extension Shard {
    /// Repeats a slice of work, and serves clients in between. It wakes no other thread, which on a small machine would
    /// take a core from the clients.
    ///
    /// - Parameter slice: returns the result, or nil if there is more to do.
    /// - Returns: a future that fails if the loop shuts down first.
    func inSlices<Result: Sendable>(_ slice: @escaping () -> Result?) -> EventLoopFuture<Result> {
        let promise = self.eventLoop.makePromise(of: Result.self)
        SlicedWork(loop: self.eventLoop, slice: NIOLoopBound(slice, eventLoop: self.eventLoop), promise: promise)
            .runSlice()
        return promise.futureResult
    }
}

private final class SlicedWork<Result: Sendable>: NIOScheduledCallbackHandler, Sendable {
    private let loop: any EventLoop
    private let slice: NIOLoopBound<() -> Result?>
    private let promise: EventLoopPromise<Result>

    init(loop: any EventLoop, slice: NIOLoopBound<() -> Result?>, promise: EventLoopPromise<Result>) {
        self.loop = loop
        self.slice = slice
        self.promise = promise
    }

    func runSlice() {
        if let result = self.slice.value() { return self.promise.succeed(result) }
        do {
            try self.loop.scheduleCallback(in: LoopSlice.pause, handler: self)
        } catch {
            self.promise.fail(error)
        }
    }

    func handleScheduledCallback(eventLoop: some EventLoop) { self.runSlice() }

    func didCancelScheduledCallback(eventLoop: some EventLoop) { self.promise.fail(BrokerStopped()) }
}
