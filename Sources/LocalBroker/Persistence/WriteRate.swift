import NIOCore
import Synchronization

/// Estimates the bytes written per day from readings of a counter. A value without I/O or clock.
struct WriteRate: Sendable {
    /// The shortest period to extrapolate from, so that the writes at startup do not inflate the estimate.
    private static let periodMin: TimeAmount = .minutes(1)

    /// The counter's readings: at most one for each hour of the last day, and one older reading.
    private var readings: [(time: NIODeadline, total: UInt64)] = []

    mutating func bytesPerDay(total: UInt64, now: NIODeadline) -> UInt64 {
        if self.readings.last.map({ now - $0.time >= .hours(1) }) ?? true { self.readings.append((now, total)) }
        while self.readings.count > 1, now - self.readings[1].time >= .hours(24) { self.readings.removeFirst() }
        let seconds = UInt64(max(now - self.readings[0].time, Self.periodMin).nanoseconds / 1_000_000_000)
        return (total - min(total, self.readings[0].total)) / seconds * 86_400
    }
}

extension Broker {
    /// The bytes that this process has written to disks, including replicas and logs; nil if the system does not count
    /// them.
    package var writtenBytes: (total: UInt64, perDay: UInt64)? {
        guard let bytes: [UInt8] = try? FileContents.read("/proc/self/io"),
            let line = bytes.split(separator: UInt8(ascii: "\n")).first(where: { $0.starts(with: "write_bytes: ".utf8) }
            ),
            let total = UInt64(String(decoding: line.dropFirst("write_bytes: ".utf8.count), as: UTF8.self))
        else { return nil }
        return (total, self.shared.writeRate.withLock { $0.bytesPerDay(total: total, now: .now()) })
    }
}
