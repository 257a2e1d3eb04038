import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("The simulator's invariant checks")
struct InvariantTests {
    @Test("a violated invariant fails the run at the event that caused it")
    func violation() throws {
        let simulation = try ClusterSimulation(seed: 2, profile: .links, script: .healthyPair, shards: 1)
        var reported: String?
        simulation.time.plan(inMilliseconds: 2_500) { [unowned simulation] in
            guard let process = simulation.nodes[0].process, let shell = process.links.migrations else { return }
            let message = MigrationMessage.Claim(number: 1, epoch: 1, discards: false, clientID: "s", userName: nil)
            let claim = MigrationCore.Claim(message: message, isNew: true, awaited: [], deadline: .distantFuture)
            process.loop.execute { simulation.nodes[0].process?.links.migrations?.core.claims.insert(claim) }
            simulation.time.plan(at: simulation.time.now) {
                reported = simulation.broken
                _ = shell.core.claims.remove(claim)
            }
        }
        let failure = simulation.run()
        #expect(failure == "n0 violates an invariant: the claim for s waits without a deadline")
        #expect(reported == failure)
    }
}
