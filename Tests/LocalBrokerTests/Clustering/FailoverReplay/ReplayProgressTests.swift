import Protocol
import Testing

@testable import LocalBroker

@Suite("A connection's failover replay")
struct ReplayProgressTests {
    @Test("a client's failover replay stops accepting subscriptions once their filters total about 1 MiB")
    func repeatedSubscriptions() {
        let process = ReplaySubscriber.Process(name: "a", epoch: 1)
        let replay = FailoverReplay(filters: ["#"], seconds: 1, bytesMax: 1 << 16, process: process, now: 0) { _ in }
        let subscriber = ReplaySubscriber(key: .init(process: process, connection: 1), identity: 1)
        let progress = ReplayProgress(subscriber, replay: replay, now: 0)
        let filter = [UInt8](repeating: 0x61, count: 65_535)
        var rounds = 0
        while progress.acceptsRounds(now: 0) {
            _ = progress.add(
                [.init(filter: filter, options: .init(qos: 0), identifier: 0)],
                to: ReplayRound(isResumed: false)
            )
            rounds += 1
        }
        #expect(rounds == 16)
    }
}
