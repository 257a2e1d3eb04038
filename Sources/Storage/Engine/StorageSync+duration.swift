import Support

extension StorageSync {
    /// Flushes writes within this time of their acknowledgement, rounded up to at least one millisecond.
    ///
    /// A process crash loses nothing, but a power failure can.
    public static func every(_ interval: Duration) -> StorageSync {
        .interval(milliseconds: max(1, interval.settingMilliseconds))
    }
}
