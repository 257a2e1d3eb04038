import TestSupport
import Testing

@testable import LocalBroker

@Suite("Incoming QoS 2 on a shared remote session")
struct RecoveryIncomingTests {
    private struct Replica {
        var receipts: Set<UInt16> = []
        var fingerprints = ReceiptFingerprints()
    }

    private static let count: UInt64 = 60
    private let seeds: Range<UInt64> = 0..<TestEnvironment.scaled(100, full: 1_000)

    /// Returns the messages delivered when a remote broker sends to a random replica on each connection. The remote
    /// broker has seven packet identifiers and a window of three.
    private func delivered(seed: UInt64, replicas count: Int, recovers: Bool = true, areEqual: Bool = false) -> [UInt64]
    {
        var generator = SplitMix64(seed: seed)
        var replicas = Array(repeating: Replica(), count: count)
        var delivered: [UInt64] = []
        var received: Set<UInt64> = []
        var completed: UInt64 = 0
        while completed < Self.count {
            let side = Int.random(in: 0..<count, using: &generator)
            replicas[side].fingerprints.onConnected()
            var requests: [(message: UInt64, isRelease: Bool)] = []
            var acknowledgements = requests
            var next = completed
            for _ in 0..<Int.random(in: 0..<40, using: &generator) where completed < Self.count {
                while next < min(completed + 3, Self.count) {
                    requests.append((next, received.contains(next)))
                    next += 1
                }
                if requests.isEmpty || !acknowledgements.isEmpty && Bool.random(using: &generator) {
                    let acknowledgement = acknowledgements.removeFirst()
                    received.insert(acknowledgement.message)
                    if acknowledgement.isRelease {
                        completed += 1
                    } else {
                        requests.append((acknowledgement.message, true))
                    }
                    continue
                }
                let request = requests.removeFirst()
                let packetID = UInt16(request.message % 7 + 1)
                acknowledgements.append(request)
                if request.isRelease {
                    replicas[side].receipts.remove(packetID)
                    guard replicas[side].fingerprints.onRelease(packetID), recovers else { continue }
                    for stale in replicas[side].fingerprints.unresumed {
                        replicas[side].fingerprints.remove(stale)
                        replicas[side].receipts.remove(stale)
                    }
                } else {
                    let match = replicas[side].fingerprints.onPublish(
                        packetID,
                        fingerprint: areEqual ? 0 : request.message
                    )
                    if recovers, match == .different { replicas[side].receipts.remove(packetID) }
                    if replicas[side].receipts.insert(packetID).inserted { delivered.append(request.message) }
                }
            }
        }
        return delivered
    }

    @Test(
        "if only one node has a bridge's session, incoming messages arrive exactly once, even with equal payloads",
        arguments: [false, true]
    )
    func oneReplica(areEqual: Bool) {
        for seed in self.seeds {
            #expect(
                self.delivered(seed: seed, replicas: 1, areEqual: areEqual) == Array(0..<Self.count),
                "seed \(seed)"
            )
        }
    }

    @Test("if two nodes take turns on a bridge's remote session, no incoming QoS 2 message is lost")
    func twoReplicas() {
        let all = Set(0..<Self.count)
        for seed in self.seeds { #expect(Set(self.delivered(seed: seed, replicas: 2)) == all, "seed \(seed)") }
        #expect(self.seeds.contains { Set(self.delivered(seed: $0, replicas: 2, recovers: false)) != all })
    }
}
