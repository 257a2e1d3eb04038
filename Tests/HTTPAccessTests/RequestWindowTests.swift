import Testing

@testable import DunlinHTTPAccess

@Suite("Pacing requests to an authentication service")
struct RequestWindowTests {
    private let start = ContinuousClock.now

    /// Simulates a minute in steps of 10 ms, with five times the load that the service can handle. Clients give up
    /// after ten seconds, and the service completes every request that it has received.
    @Test(
        "an overloaded authentication service spends at least 80% of its capacity on clients that are still waiting",
        arguments: [(2, 20), (1, 30), (1, 100), (20, 200)]
    )
    func overload(workers: Int, steps: Int) {
        let time = { (step: Int) in self.start + .milliseconds(10 * step) }
        let arrived = { (step: Int) in max(0, step) * 5 * workers / steps }
        var window = RequestWindow<Int>(timeout: .seconds(5))
        var freeAt = [Int](repeating: 0, count: workers)
        var endings: [Int: [(request: Int, sentAt: Int, flight: RequestWindow<Int>.Flight)]] = [:]
        var admitted = 0
        for now in 0..<6000 {
            for request in arrived(now - 1)..<arrived(now) { window.enqueue(request, now: time(now)) }
            for request in arrived(now - 1001)..<arrived(now - 1000) { window.cancel(request) }
            for (request, sentAt, flight) in endings[now] ?? [] {
                let isDecided = now - sentAt < 500
                if isDecided, request >= arrived(now - 1000) { admitted += 1 }
                _ = window.onFinished(flight, isDecided: isDecided, now: time(now))
            }
            while let (request, flight) = window.next(now: time(now)) {
                let done = max(now, freeAt.removeFirst()) + steps
                freeAt.append(done)
                endings[min(done, now + 500), default: []].append((request, now, flight))
            }
        }
        #expect(admitted >= 6000 * workers / steps * 8 / 10)
    }

    @Test(
        "when an authentication request times out, queued requests fail only if the service has stopped responding",
        arguments: [false, true]
    )
    func timeout(hasResponded: Bool) {
        var window = RequestWindow<Int>(timeout: .seconds(5))
        for request in 0..<10 { window.enqueue(request, now: self.start) }
        let sent = Array(AnyIterator { window.next(now: self.start) })
        #expect(sent.map(\.request) == Array(0..<8))
        if hasResponded { _ = window.onFinished(sent[0].flight, isDecided: true, now: self.start + .seconds(1)) }
        let failed = window.onFinished(sent[1].flight, isDecided: false, now: self.start + .seconds(5))
        #expect(failed == (hasResponded ? [] : [8, 9]))
    }
}
