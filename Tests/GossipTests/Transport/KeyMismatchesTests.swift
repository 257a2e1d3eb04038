import NIOCore
import Testing

@testable import Gossip

@Suite("Cluster key mismatches")
struct KeyMismatchesTests {
    private let start = NIODeadline.uptimeNanoseconds(0)

    private func address(_ host: String) throws -> NodeAddress {
        try #require(NodeAddress(literal: host, port: 7_946))
    }

    @Test("a member assumes that its cluster key is wrong only once two other nodes respond with a different key")
    func majority() throws {
        var mismatches = KeyMismatches(now: self.start)
        mismatches.onMismatchedResponse(from: try self.address("10.0.0.1"), now: self.start)
        mismatches.onMismatchedResponse(from: try self.address("fd00::1"), now: self.start)
        #expect(!mismatches.isRejected(hasJoined: true, now: self.start))
        mismatches.onMismatchedResponse(from: try self.address("10.0.0.2"), now: self.start)
        #expect(mismatches.isRejected(hasJoined: true, now: self.start))
        #expect(!mismatches.isRejected(hasJoined: true, now: self.start + TimeAmount.minutes(2)))
    }

    @Test(
        "if a late seed has another cluster key, a new node assumes that its own key is wrong until the seed connects"
    )
    func newAddress() throws {
        let seed = try self.address("10.0.0.1")
        var mismatches = KeyMismatches(now: self.start)
        mismatches.onUnreachable(seed)
        mismatches.onMismatchedResponse(from: seed, now: self.start)
        #expect(mismatches.isRejected(hasJoined: false, now: self.start))
        mismatches.onMismatchedRequest()
        #expect(!mismatches.isRejected(hasJoined: false, now: self.start))
    }
}
