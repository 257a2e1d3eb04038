import Support
import Testing

@Suite("Durations in settings")
struct SettingDurationTests {
    private static let limit: Int = Int(UInt32.max)
    private static let cases: [(duration: Duration, seconds: Int, milliseconds: Int)] = [
        (.zero, 0, 0),
        (Duration(secondsComponent: 0, attosecondsComponent: 1), 1, 1),
        (.microseconds(1001), 1, 2),
        (.microseconds(999_999), 1, 1000),
        (.seconds(1), 1, 1000),
        (.milliseconds(1001), 2, 1001),
        (.nanoseconds(-1), 0, 0),
        (.seconds(Int64.min) * 4, 0, 0),
        (.seconds(Self.limit - 1), Self.limit - 1, Self.limit),
        (.seconds(Self.limit) + .nanoseconds(1), Self.limit, Self.limit),
        (.seconds(Int64.max) * 4, Self.limit, Self.limit),
    ]

    @Test("a duration is rounded up, and clamped to the range of 32 unsigned bits", arguments: Self.cases)
    func conversion(duration: Duration, seconds: Int, milliseconds: Int) {
        #expect(duration.settingSeconds == seconds)
        #expect(duration.settingMilliseconds == milliseconds)
    }
}
