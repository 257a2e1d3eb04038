import DunlinClient
import Protocol

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A message as `node sub` and `node rr` print it.
struct PrintedMessage {
    var message: Message
    /// The packet identifier; 0 at QoS 0.
    var packetID: UInt16 = 0
    /// When the message was received.
    var time = TimeOfDay()
}

/// A wall-clock time.
struct TimeOfDay {
    var seconds = 0
    var nanoseconds = 0

    static var now: TimeOfDay {
        var time = timespec()
        clock_gettime(CLOCK_REALTIME, &time)
        return TimeOfDay(seconds: time.tv_sec, nanoseconds: time.tv_nsec)
    }

    /// Formats the time with `strftime`, in the local time zone.
    func text(_ format: String) -> String {
        var seconds = time_t(self.seconds)
        var parts = tm()
        localtime_r(&seconds, &parts)
        var text = [CChar](repeating: 0, count: 256)
        let count = strftime(&text, text.count, format, &parts)
        return String(decoding: text[..<count].map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }

    /// The first `digits` digits of the fraction of the second.
    func fraction(digits: Int) -> String {
        let text = String(self.nanoseconds)
        return String((String(repeating: "0", count: 9 - text.utf8.count) + text).prefix(digits))
    }
}
