/// When each injected fault and its recovery took place. Checks are relaxed only for events within these windows.
struct FaultWindows {
    enum Kind: String {
        /// A process ended while its replicas had to be in sync.
        case replicatedExit
        case exit
        /// A network partition, a frozen process, a half-open link or a false positive of the failure detector.
        case unreachable
        /// All hosts were suspended to let time pass, which breaks their links.
        case suspension
        case disk
    }

    struct Window {
        /// Identifies the fault, which can have several windows. A replicated exit has one for the failover, and one
        /// for the node's return.
        var fault: Int
        var kind: Kind
        /// Whether the fault affects a node without a disk.
        var lacksDisk: Bool
        var start: UInt64
        var end: UInt64 = .max
    }

    /// How long it takes at most to detect a failure, adopt or merge the sessions, and replicate them again.
    static let recoveryTime: UInt64 = 8 * FaultHistory.second

    private(set) var all: [Window] = []

    /// - Returns: the window's index.
    @discardableResult
    mutating func open(_ kind: Kind, at time: UInt64, lacksDisk: Bool = false, continuing fault: Int? = nil) -> Int {
        self.all.append(Window(fault: fault ?? self.all.count, kind: kind, lacksDisk: lacksDisk, start: time))
        return self.all.count - 1
    }

    mutating func close(_ index: Int, at time: UInt64) {
        self.all[index].end = time + Self.recoveryTime
    }

    func overlapping(from start: UInt64, to end: UInt64 = .max) -> [Window] {
        self.all.filter { $0.start <= end && $0.end >= start }
    }

    /// Whether an unexplained anomaly in this period is counted instead of failing the run.
    func onlyCountsAnomalies(from start: UInt64, to end: UInt64) -> Bool {
        self.overlapping(from: start, to: end).contains { window in
            window.lacksDisk
                || self.overlapping(from: window.start, to: min(window.end, end)).contains { $0.fault != window.fault }
        }
    }
}
