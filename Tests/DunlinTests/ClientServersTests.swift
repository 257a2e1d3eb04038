import Gossip
import Testing

@testable import Dunlin

@Suite("The topics that list the cluster's listeners")
struct ClientServersTests {
    private static func member(_ address: String, _ tags: [String: String], _ state: MemberState = .alive) -> Member {
        Member(name: address, address: address, port: 7946, state: state, tags: tags)
    }

    @Test("the topic servers/<listener> lists that listener's address on every live node that is not draining")
    func topics() {
        let members = [
            Self.member("10.0.0.2", ["role": "dunlin", "mqtt": "1883", "ws": "8083"]),
            Self.member("10.0.0.1", ["role": "dunlin", "mqtt": "1884"]),
            Self.member("fd00::1", ["role": "dunlin", "mqtt": "1883"]),
            Self.member("10.0.0.3", ["role": "dunlin", "mqtt": "1883"], .dead),
            Self.member("10.0.0.4", ["mqtt": "1883"]),
            Self.member("10.0.0.6", ["role": "dunlin", "mqtt": "1883", "draining": "1"]),
            Self.member("10.0.0.5", ["role": "dunlin", "mqtt": "10.0.0.9:1 10.0.0.9:2"]),
        ]
        let topics = ClientServers.topics(["mqtt", "ws", "wss"], members: members)
        #expect(topics.map(\.name) == ["servers/mqtt", "servers/ws"])
        #expect(topics.map(\.value) == ["10.0.0.1:1884 10.0.0.2:1883 [fd00::1]:1883", "10.0.0.2:8083"])
    }
}
