import DunlinClusterCore
import LocalBroker
import NIOCore
import Synchronization

/// Passes the broker's subscription changes to the links, in order. Changes within a millisecond are batched.
///
/// An event loop polls its sockets only when no task is ready. If each change were a task, clients on other loops that
/// keep changing their subscriptions would starve all links. The pause between two passes prevents that.
final class RouteObserver: BrokerObserver {
    private static let interval: TimeAmount = .milliseconds(1)
    /// Each pass costs a round trip to every peer, so passes are further apart while many clients subscribe at once.
    private static let busyIntervalPerPeer: TimeAmount = .microseconds(500)
    private static let busyIntervalMax: TimeAmount = .milliseconds(20)
    /// More changes than this take several passes, so that they do not stall the loop.
    private static let changesPerPass: Int = 10_000

    private struct State {
        var changes: [RouteChange] = []
        /// The callbacks to run when the peers know of all earlier changes.
        var waiting: [(isPersistent: Bool, done: @Sendable (Bool) -> Void)] = []
        /// The callbacks to run when this node's table has all earlier changes.
        var noted: [@Sendable () -> Void] = []
        var hasPressureChanged: Bool = false
        var recoveredValues: [[UInt8]] = []
        /// In the result of a pass: further changes remain, and everything else waits for them.
        var isPartial: Bool = false
        var isArmed: Bool = false
        var nextPass: NIODeadline = .uptimeNanoseconds(0) + RouteObserver.interval
    }

    private let state: Mutex<State> = Mutex(State())
    private let links: NIOLoopBound<ClusterService.Links>

    init(_ links: NIOLoopBound<ClusterService.Links>) {
        self.links = links
    }

    func routesChanged(_ changes: [RouteChange]) {
        self.add { $0.changes += changes }
    }

    func pressureChanged() {
        self.add { $0.hasPressureChanged = true }
    }

    func retainedValueRecovered(_ record: [UInt8]) {
        self.add { $0.recoveredValues.append(record) }
    }

    func whenPeersKnow(isPersistent: Bool, _ done: @escaping @Sendable (Bool) -> Void) {
        self.add { $0.waiting.append((isPersistent, done)) }
    }

    /// Calls `done` on the link loop when this node's table has all changes reported to `routesChanged`.
    func whenNoted(_ done: @escaping @Sendable () -> Void) {
        self.add { $0.noted.append(done) }
    }

    private func add(_ change: (inout State) -> Void) {
        let due: NIODeadline? = self.state.withLock { state in
            change(&state)
            guard !state.isArmed else { return nil }
            state.isArmed = true
            return state.nextPass
        }
        guard let due else { return }
        if due <= self.links.eventLoop.now {
            self.links.eventLoop.execute { self.pass() }
        } else {
            self.links.eventLoop.scheduleTask(deadline: due) { self.pass() }
        }
    }

    /// Passes the collected changes to the links. It runs on the link loop.
    private func pass() {
        let hub = self.links.value.hub
        let scaled: TimeAmount = min(Self.busyIntervalMax, Self.busyIntervalPerPeer * hub.peers.count)
        let busyInterval: TimeAmount = max(Self.interval, scaled)
        let taken: State = self.state.withLock { state in
            if state.changes.count > Self.changesPerPass {
                defer { state.changes.removeFirst(Self.changesPerPass) }
                return State(changes: Array(state.changes.prefix(Self.changesPerPass)), isPartial: true)
            }
            let isBusy: Bool = state.waiting.count > 1 || state.changes.count >= 16
            defer { state = State(nextPass: self.links.eventLoop.now + (isBusy ? busyInterval : Self.interval)) }
            return state
        }
        if !taken.changes.isEmpty { hub.ownTableChanged(taken.changes.map(TableChange.init)) }
        if taken.isPartial { return hub.scheduler.schedule(for: self) { self.pass() } }
        for (isPersistent, done) in taken.waiting { hub.subscriptionBarrier.wait(isPersistent: isPersistent, done) }
        if taken.hasPressureChanged { hub.ownPressureChanged() }
        for record in taken.recoveredValues {
            for peer in hub.peers.values { peer.outgoing.send(retained: record) }
        }
        for done in taken.noted { done() }
    }
}
