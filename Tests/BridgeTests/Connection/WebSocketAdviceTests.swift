import Testing

@testable import DunlinBridgeCore
@testable import DunlinClient

struct WebSocketAdviceTests {
    @Test(
        "a bridge's error for a failed WebSocket upgrade includes troubleshooting advice exactly once",
        arguments: [
            ("connection reset by peer", "; check the scheme, port and path in 'to'"),
            ("the server sent no valid response to the WebSocket upgrade; check the port", ""),
        ]
    )
    func failedUpgradeGivesAdviceOnce(problem: String, advice: String) {
        let configuration = BridgeConfiguration(name: "hq", to: ["ws://hq"], clientID: "gateway", outgoing: ["a"])
        let text = AttemptFailure.transport(problem, .webSocket).text(for: "ws://hq", configuration)
        #expect(text == problem + advice)
    }
}
