import NIOCore
import Testing

@testable import node

@Suite("Requests to stop")
struct StopRequestsTests {
    private static func seconds(_ count: Int64) -> NIODeadline { .uptimeNanoseconds(0) + .seconds(count) }

    /// The state of a node that other nodes already know.
    private static var known: StopRequests {
        var requests = StopRequests()
        requests.onKnown()
        return requests
    }

    @Test("a stop signal makes a starting node exit at once if the node is not yet known to any peer")
    func starting() {
        var requests = StopRequests()
        #expect(requests.onSignal(now: Self.seconds(1)) == .exit)
    }

    @Test("successive stop signals escalate from a graceful stop to ending the drain and then to exiting at once")
    func inTurn() {
        var requests = Self.known
        #expect(requests.onSignal(now: Self.seconds(1)) == .stop)
        #expect(requests.onSignal(now: Self.seconds(2)) == .endDrain)
        #expect(requests.onSignal(now: Self.seconds(3)) == .abandon)
        #expect(requests.onSignal(now: Self.seconds(4)) == .abandon)
    }

    @Test("stop signals that reach a node less than 100 ms apart count as one signal")
    func together() {
        var requests = Self.known
        let now = Self.seconds(1)
        #expect(requests.onSignal(now: now) == .stop)
        #expect(requests.onSignal(now: now) == nil)
        #expect(requests.onSignal(now: now + .milliseconds(99)) == nil)
        #expect(requests.onSignal(now: now + .milliseconds(100)) == .endDrain)
    }

    @Test("after a stop command, the first signal lets the node continue draining, and the second ends the drain")
    func afterCommand() {
        var requests = Self.known
        #expect(requests.onCommand() == .stop)
        #expect(requests.onCommand() == nil)
        #expect(requests.onSignal(now: Self.seconds(1)) == nil)
        #expect(requests.onSignal(now: Self.seconds(2)) == .endDrain)
    }
}
