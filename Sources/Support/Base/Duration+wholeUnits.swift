package import NIOCore

/// Converts a configured duration to the whole units in which it takes effect.
///
/// Fractions are rounded up, because 0 disables many settings. A negative duration becomes 0. The result is at most
/// `UInt32.max`, which MQTT uses for "never", and which does not overflow when it is converted to nanoseconds.
extension Duration {
    package var settingSeconds: Int { self.wholeUnits(perSecond: 1) }
    package var settingTime: TimeAmount { .seconds(Int64(self.settingSeconds)) }
    package var settingMilliseconds: Int { self.wholeUnits(perSecond: 1000) }

    private func wholeUnits(perSecond: Int64) -> Int {
        let limit = Int64(UInt32.max)
        // Clamp first, because `components` traps if the seconds exceed 64 bits.
        let (seconds, attoseconds) = min(max(self, .zero), .seconds(limit)).components
        let unit = 1_000_000_000_000_000_000 / perSecond
        return Int(clamping: min(seconds * perSecond + (attoseconds + unit - 1) / unit, limit))
    }
}
