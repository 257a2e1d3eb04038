import NIOCore
import Support

/// Decides which failed connections are logged: one line a minute for each address.
struct FailureLog: Sendable {
    static let distance = TimeAmount.minutes(1)
    /// How many addresses are remembered. All others share one line a minute.
    static let addressesMax = 256

    private var lines: [String: WindowedRateLimit] = [:]
    private(set) var count: UInt64 = 0

    /// - Returns: the number of failures since the last log line, including this one; nil if nothing is to be logged
    ///   now.
    mutating func onFailure(of address: String, now: NIODeadline) -> Int? {
        self.count += 1
        var address = address
        if self.lines[address] == nil, self.lines.count >= Self.addressesMax {
            self.lines = self.lines.filter { $0.value.isExhausted(now) }
            if self.lines.count >= Self.addressesMax { address = "" }
        }
        return self.lines[address, default: WindowedRateLimit(in: Self.distance)].takeLine(now).map { $0 + 1 }
    }
}
