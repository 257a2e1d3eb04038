import DunlinClusterTypes
import NIOCore

/// The clients that a node has sessions for, as a Bloom filter with one hash function.
///
/// The filter may report false positives. Each census has a different seed, so the same false positives do not recur.
package struct ClientCensus: Hashable, Sendable {
    private static let bytesPerClient: Int = 2

    let seed: UInt64
    private(set) var bits: [UInt8]

    /// - Parameter clients: the `StableHash` of each client identifier.
    init(of clients: [UInt64], seed: UInt64) {
        let size: Int = min(max(1, clients.count * Self.bytesPerClient), MigrationMessage.partBytes)
        self.seed = seed
        self.bits = [UInt8](repeating: 0, count: size)
        for client in clients {
            let (index, mask): (Int, UInt8) = self.position(of: client)
            self.bits[index] |= mask
        }
    }

    init(seed: UInt64, bits: ByteBuffer) throws(LinkError) {
        guard bits.readableBytes > 0 else { throw LinkError(.malformed, "empty client census") }
        self.seed = seed
        self.bits = Array(bits.readableBytesView)
    }

    func mayContain(_ client: UInt64) -> Bool {
        let (index, mask): (Int, UInt8) = self.position(of: client)
        return self.bits[index] & mask != 0
    }

    private func position(of client: UInt64) -> (index: Int, mask: UInt8) {
        let bit: UInt64 = StableHash.combine(self.seed, client) % UInt64(8 * self.bits.count)
        return (Int(bit / 8), 1 << UInt8(bit % 8))
    }
}

extension MigrationCore {
    private static let claimsPerCensusMin: Int = 1_024

    /// Whether a census is due. Each claim adds an entry to the peers' client location tables, and a census is due when
    /// half of these entries may be obsolete.
    package func isCensusDue(sessionCount: @autoclosure () -> Int) -> Bool {
        let claims: Int = Int(clamping: self.lastNumber - self.lastCensus)
        return claims >= Self.claimsPerCensusMin && claims >= sessionCount()
    }

    /// Lets peers forget the clients whose sessions have ended here.
    ///
    /// - Parameter clients: the hashes of all clients that the broker has or is creating sessions for.
    package mutating func takeCensus(of clients: [UInt64]) -> [Action] {
        self.lastCensus = self.lastNumber
        let migrating: [String] =
            self.claims.values.map(\.message.clientID) + self.outgoing.values.map(\.claim.clientID)
        let census = ClientCensus(of: clients + migrating.map(StableHash.hash(_:)), seed: self.lastNumber)
        return self.peers.linked.sorted().map { .send(.census(census), to: $0) }
    }
}
