import ArgumentParser

/// Reads durations such as `250ms`, `90s`, `15m`, `12h` and `7d`.
package enum TimeValue {
    private static let units: [String: Int] = [
        "ms": 1, "s": 1_000, "m": 60_000, "min": 60_000, "h": 3_600_000, "d": 86_400_000,
    ]

    /// Parses a duration in which a plain number means seconds. Returns nil unless it is a whole number of seconds.
    package static func seconds(_ text: String) -> Int? {
        Int(text) ?? Self.milliseconds(text).flatMap { $0.isMultiple(of: 1_000) ? $0 / 1_000 : nil }
    }

    /// Parses a duration in which a plain number means milliseconds. Units are lowercase, because `1M` could mean a
    /// month.
    package static func milliseconds(_ text: String) -> Int? {
        let digits: Substring = text.prefix(while: \.isNumber)
        let suffix = String(text.dropFirst(digits.count).drop { $0 == " " })
        guard let number = Int(digits), let unit: Int = Self.units[suffix] else { return Int(text) }
        let (product, isOver): (Int, Bool) = number.multipliedReportingOverflow(by: unit)
        return isOver ? nil : product
    }

    @Sendable static func parseSeconds(_ text: String) throws -> Int {
        guard let seconds: Int = Self.seconds(text) else {
            throw ValidationError("expected a time such as 90s, 15m, 12h or 7d")
        }
        return seconds
    }
}

/// A duration in seconds as an option's value. Unlike a `transform`, this type lets the option's default appear in the
/// help.
package struct Seconds<Value: LosslessStringConvertible & Sendable>: ExpressibleByArgument, Sendable {
    package let value: Value

    package init(_ value: Value) {
        self.value = value
    }

    package init?(argument: String) {
        let number: String? =
            TimeValue.seconds(argument).map { "\($0)" }
            ?? TimeValue.milliseconds(argument).map { "\(Double($0) / 1_000)" }
        guard let value = Value(number ?? argument) else { return nil }
        self.value = value
    }

    package var defaultValueDescription: String { self.value.description }
}
