import NIOCore

#if canImport(Glibc)
import Glibc
#else
import Darwin
#endif

extension ClockReading {
    /// The current reading of this machine's clocks.
    package static var now: ClockReading {
        ClockReading(boot: Self.bootID, uptime: .now(), wallMilliseconds: BrokerShared.wallClock())
    }

    /// The identifier that Linux gives to the current boot.
    static let bootID: String? = {
        guard let file = fopen("/proc/sys/kernel/random/boot_id", "r") else { return nil }
        defer { fclose(file) }
        var line = [UInt8](repeating: 0, count: 64)
        let count = fread(&line, 1, line.count, file)
        let text = String(decoding: line[..<count], as: UTF8.self).filter { $0.isHexDigit || $0 == "-" }
        return text.isEmpty ? nil : text
    }()
}

/// A simultaneous reading of the broker's clock and the machine's clocks. It is stored so that the broker's clock
/// continues after a restart.
///
/// Unless the machine was rebooted, its monotonic clock tells how long the broker was stopped, whatever the wall clock
/// says. After a reboot, `Downtime` decides.
struct StoredClock: Sendable, Hashable {
    static let settingName = "clock"

    var reading: ClockReading
    var monotonicMilliseconds: UInt64

    /// - Parameter date: replaces the wall clock's time.
    init(_ reading: ClockReading, date: UInt64? = nil, monotonicMilliseconds: UInt64) {
        self.reading = ClockReading(
            boot: reading.boot,
            uptime: reading.uptime,
            wallMilliseconds: date ?? reading.wallMilliseconds
        )
        self.monotonicMilliseconds = monotonicMilliseconds
    }

    /// Parses a stored setting; nil if it is malformed or is not the clock setting.
    init?(_ setting: Stored.Setting) {
        guard setting.name == Self.settingName else { return nil }
        let parts = setting.value.split(separator: " ")
        guard parts.count == 4, let uptime = UInt64(parts[1]), let wall = UInt64(parts[2]),
            let monotonic = UInt64(parts[3])
        else { return nil }
        // "-" means that the system reported no boot identifier, so that boot cannot be recognised.
        let boot = parts[0] == "-" ? nil : String(parts[0])
        self.init(
            ClockReading(boot: boot, uptime: .uptimeNanoseconds(uptime), wallMilliseconds: wall),
            monotonicMilliseconds: monotonic
        )
    }

    var setting: Stored.Setting {
        let reading = self.reading
        let numbers = "\(reading.uptime.uptimeNanoseconds) \(reading.wallMilliseconds) \(self.monotonicMilliseconds)"
        return Stored.Setting(name: Self.settingName, value: "\(reading.boot ?? "-") \(numbers)")
    }

    private func isSameBoot(_ now: ClockReading) -> Bool {
        now.boot != nil && now.boot == self.reading.boot && now.uptime >= self.reading.uptime
    }

    func downtime(until now: ClockReading) -> Downtime {
        self.isSameBoot(now)
            ? Downtime() : Downtime(lastDate: self.reading.wallMilliseconds, date: now.wallMilliseconds)
    }

    /// The clock of a broker that starts now.
    func clock(resumingAt now: ClockReading) -> MonotonicClock {
        let elapsed: UInt64
        if self.isSameBoot(now) {
            elapsed = UInt64((now.uptime - self.reading.uptime).nanoseconds) / 1_000_000
        } else {
            elapsed = self.downtime(until: now).assumedMilliseconds
        }
        let (milliseconds, isOver) = self.monotonicMilliseconds.addingReportingOverflow(elapsed)
        return MonotonicClock(startMilliseconds: isOver ? self.monotonicMilliseconds : milliseconds, at: now.uptime)
    }
}
