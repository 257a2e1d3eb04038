import DunlinControl
import NIOHTTP1

/// A health check for an orchestrator or load balancer. The response contains no names or statistics, so it needs no
/// authentication.
enum HealthProbe: String, CaseIterable {
    /// Passes once the node has started.
    case startup = "/startupz"
    /// Fails if the node must be restarted. The result never depends on other nodes, disks, clients or load.
    case live = "/livez"
    /// Passes if new clients should be sent to the node.
    case ready = "/readyz"

    /// - Parameter obstacles: one word for each reason why the check fails; empty if it passes.
    static func response(_ obstacles: [String]) -> ConsoleResponse {
        guard !obstacles.isEmpty else { return ConsoleResponse("ok\n") }
        return ConsoleResponse(status: .serviceUnavailable, obstacles.map { "\($0)\n" }.joined())
    }
}
