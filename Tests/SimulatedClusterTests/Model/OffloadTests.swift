import Testing

@Suite("Link jobs in a simulated cluster")
struct OffloadTests {
    @Test("a simulated node with several shards moves some work from its link loop to its other event loops")
    func jobsLeaveTheLinkLoop() throws {
        // With a seed that is a multiple of 3, the link loop offloads the topic matching even for a single message.
        let simulation = try ClusterSimulation(seed: 3, profile: .links, shards: 3)
        #expect(simulation.run() == nil)
        let count: UInt64 = simulation.nodes.reduce(0) { $0 + $1.offloadedCount }
        #expect(count > 10)
    }
}
