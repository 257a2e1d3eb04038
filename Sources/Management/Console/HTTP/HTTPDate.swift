#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The format of the `Date` header. [RFC 9110, 5.6.7]
///
/// Foundation's `Date.HTTPFormatStyle` requires a later macOS than this package does.
enum HTTPDate {
    private static let days: [String] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"]
    private static let months: [String] = [
        "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
    ]

    static func text(of date: Date) -> String {
        var calendar: Calendar = Calendar(identifier: .gregorian)
        calendar.timeZone = TimeZone.gmt
        func digits(_ component: Calendar.Component) -> String {
            let value: Int = calendar.component(component, from: date)
            return value < 10 ? "0\(value)" : "\(value)"
        }
        let day: String = Self.days[calendar.component(.weekday, from: date) - 1]
        let month: String = Self.months[calendar.component(.month, from: date) - 1]
        let time: String = "\(digits(.hour)):\(digits(.minute)):\(digits(.second))"
        return "\(day), \(digits(.day)) \(month) \(digits(.year)) \(time) GMT"
    }
}
