import NIOCore
import Testing

@testable import DunlinBridgeCore

@Suite("Topics that close a bridge's connection")
final class RefusedTopicsTests {
    private var topics = RefusedTopics()

    private func identify(at seconds: Int64 = 0) {
        self.topics.onIdentified(topic: [1], payloadBytes: 10, now: .distantPast + .seconds(seconds))
    }

    private func withholds(topic: UInt8 = 1, bytes: Int = 10, at seconds: Int64 = 0) -> Bool {
        self.topics.withholds(topic: [topic], payloadBytes: bytes, now: .distantPast + .seconds(seconds))
    }

    @Test(
        "after two messages on a topic cause disconnects, a bridge temporarily withholds large messages on that topic"
    )
    func pauses() {
        self.identify()
        #expect(!self.withholds())
        self.identify()
        #expect(self.withholds(at: 59) && !self.withholds(bytes: 9) && !self.withholds(topic: 2))
        #expect(!self.withholds(at: 60))
        self.identify(at: 60)
        #expect(self.withholds(at: 179) && !self.withholds(at: 180))
    }

    @Test("a bridge does not pause a topic if the remote broker accepts a message on it between two refusals")
    func accepted() {
        self.identify()
        #expect(!self.withholds())
        self.topics.onAccepted(topic: [1], isSearching: false, now: .distantPast)
        self.identify()
        #expect(!self.withholds())
    }
}
