/// The nonces of recently decrypted packets. Senders choose them at random, so a repeated nonce marks a packet that the
/// network duplicated or an attacker replayed.
///
/// Nonces are kept in two generations. When the younger one is full, the older one is discarded, so the window holds
/// between `generationMax` and twice that many of the latest nonces.
struct NonceWindow: Sendable {
    private struct Nonce: Hashable, Sendable {
        let high: UInt64
        let low: UInt64
    }

    private let generationMax: Int
    private var younger: Set<Nonce> = []
    private var older: Set<Nonce> = []

    init(generationMax: Int = 16_384) {
        self.generationMax = generationMax
    }

    var count: Int { self.younger.count + self.older.count }

    func contains(_ nonce: ArraySlice<UInt8>) -> Bool {
        let nonce = Self.packed(nonce)
        return self.younger.contains(nonce) || self.older.contains(nonce)
    }

    mutating func insert(_ nonce: ArraySlice<UInt8>) {
        if self.younger.count >= self.generationMax {
            // Reusing the set keeps memory use constant.
            swap(&self.older, &self.younger)
            self.younger.removeAll(keepingCapacity: true)
        }
        self.younger.insert(Self.packed(nonce))
    }

    private static func packed(_ nonce: ArraySlice<UInt8>) -> Nonce {
        let number = { (bytes: ArraySlice<UInt8>) in bytes.reduce(UInt64(0)) { $0 << 8 | UInt64($1) } }
        return Nonce(high: number(nonce.prefix(8)), low: number(nonce.dropFirst(8)))
    }
}
