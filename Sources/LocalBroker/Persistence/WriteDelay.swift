import NIOCore

/// Decides how long to delay changes so that they are written together, which reduces flash wear. The type does no I/O
/// and reads no clock.
struct WriteDelay: Sendable {
    /// The longest delay allowed. A publisher's node waits 5 s for a confirmation, and an unresponsive replica node may
    /// use up 2 s of that.
    static let maximum: Duration = .seconds(2)
    /// The limits on the number and size of the waiting changes. At these limits the changes fill their disk pages, so
    /// waiting for more would save nothing.
    static let countMax = 2000
    static let bytesMax = 1 << 20

    private let delay: TimeAmount
    /// When the waiting changes must be written; nil if none wait.
    private(set) var due: NIODeadline?
    private var count = 0
    private var bytes = 0

    init(milliseconds: Int) {
        self.delay = .milliseconds(Int64(milliseconds))
    }

    /// Counts new changes, and returns whether they and the earlier ones may still wait until `due`.
    mutating func admits(_ entries: some Sequence<JournalEntry>, now: NIODeadline) -> Bool {
        guard self.delay > .zero else { return false }
        for entry in entries {
            self.count += 1
            switch entry {
            case .enqueue(_, let record): self.bytes += record.count
            case .put(.retained(let value)): self.bytes += value.record.count
            case .put(.delivery), .put(.receipt), .put(.setting), .delete(.delivery), .delete(.receipt),
                .delete(.setting), .deleteRetained:
                break
            // Clients that connect or subscribe are not kept waiting.
            default: return false
            }
        }
        let due = self.due ?? now + self.delay
        self.due = due
        return now < due && self.count < Self.countMax && self.bytes < Self.bytesMax
    }

    /// Ends the delay, because the waiting changes are being written.
    mutating func reset() {
        self.due = nil
        self.count = 0
        self.bytes = 0
    }
}

extension BrokerConfiguration {
    /// The write delay of a site that `node init` has set up.
    package static let recommendedWriteDelayMilliseconds: Int = 250
}
