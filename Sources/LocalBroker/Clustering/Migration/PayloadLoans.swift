import Synchronization

/// Passes large payloads from a promoted replica to its host by reference, because both are in one process. Each of a
/// failed node's sessions would otherwise take its own copy over their link.
///
/// A page carries a random *token* in place of such a payload. The source keeps the payload alive for as long as the
/// page can be outstanding. If it has given up by then, the token is unknown, and the destination rejects the page.
struct PayloadLoans {
    /// A page with a token looks empty to `PageWindow`, so only payloads of half the largest page or more are lent.
    static let bytesMin: Int = 256 << 10
    /// Twice the number of pages that `PagePuller` leaves outstanding, as a page has at most two such payloads.
    private static let heldMax: Int = 8

    private static let lent: Mutex<WeakTable<UInt64, SharedPayload, Void>> = Mutex(WeakTable())

    private var held: [SharedPayload] = []

    /// - Returns: the token; nil if the payload must be copied.
    mutating func lend(_ payload: SharedPayload) -> UInt64? {
        guard payload.count >= Self.bytesMin else { return nil }
        self.held = self.held.suffix(Self.heldMax - 1) + [payload]
        let token: UInt64 = .random(in: .min ... .max)
        Self.lent.withLock { $0.insert(payload, (), for: token) }
        return token
    }

    static func take(_ token: UInt64) -> SharedPayload? { Self.lent.withLock { $0.remove(token) } }
}
