import NIOCore

@testable import Gossip

/// The fault profile of the simulated network: loss, duplication and delay.
struct FaultProfile {
    /// The share of datagrams that are lost. Stream segments are lost at the same rate, and are retransmitted.
    var loss = 0.0
    /// The share of datagrams that arrive twice.
    var duplicates = 0.0
    var delayMilliseconds = 0.2...2.0
    /// The share of packets that get a long extra delay, so that later packets overtake them. The delay follows a
    /// Pareto distribution with shape 1, limited to `tailMilliseconds`.
    var tail = 0.0
    var tailMilliseconds = 20.0...3_000.0

    func delay(using generator: inout SeededGenerator) -> TimeAmount {
        var milliseconds = Double.random(in: self.delayMilliseconds, using: &generator)
        if self.tail > 0, Double.random(in: 0..<1, using: &generator) < self.tail {
            let share = Double.random(in: Double.leastNonzeroMagnitude...1, using: &generator)
            milliseconds += min(self.tailMilliseconds.lowerBound / share, self.tailMilliseconds.upperBound)
        }
        return .nanoseconds(Int64(milliseconds * 1_000_000))
    }

    func isLost(using generator: inout SeededGenerator) -> Bool {
        self.loss > 0 && Double.random(in: 0..<1, using: &generator) < self.loss
    }

    func deliveries(using generator: inout SeededGenerator) -> Int {
        var deliveries = self.isLost(using: &generator) ? 0 : 1
        if self.duplicates > 0, Double.random(in: 0..<1, using: &generator) < self.duplicates { deliveries += 1 }
        return deliveries
    }
}

/// A stream that a node opened.
struct SimulatedStream {
    let id: StreamID
    let initiator: Simulation.Node
    let target: NodeAddress
    let message: GossipMessage
    /// The time at which the initiator gives up.
    let end: NIODeadline
}
