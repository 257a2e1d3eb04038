import Dunlin
import DunlinClientCommands

/// Parsers for numbers that must lie within a range. Their error messages state the range.
package enum Number {
    /// A whole number.
    package static func count(_ range: ClosedRange<Int>) -> @Sendable (String) throws -> Int {
        Self.whole("a number", range) { Int($0) }
    }

    package static func seconds(_ range: ClosedRange<Int>) -> @Sendable (String) throws -> Int {
        Self.whole("a number of seconds", range) { TimeValue.seconds($0) }
    }

    package static func milliseconds(_ range: ClosedRange<Int>) -> @Sendable (String) throws -> Int {
        Self.whole("a number of milliseconds", range) { TimeValue.milliseconds($0) }
    }

    private static func whole(
        _ what: String,
        _ range: ClosedRange<Int>,
        parse: @escaping @Sendable (String) -> Int?
    ) -> @Sendable (String) throws -> Int {
        { text in
            guard let number = parse(text), range.contains(number) else {
                let upTo = range.upperBound == .max ? " upward" : " to \(range.upperBound)"
                let example = min(max(10, range.lowerBound), range.upperBound)
                throw WrongValue(valid: "\(what) from \(range.lowerBound)\(upTo), such as \(example)")
            }
            return number
        }
    }

    /// A number of bytes, perhaps with K, M or G for 1024, 1024² and 1024³.
    package static func bytes(_ range: ClosedRange<Int>) -> @Sendable (String) throws -> Int {
        { text in
            guard let number = Self.size(text), range.contains(number) else {
                let words =
                    "a size from \(range.lowerBound) to \(range.upperBound) bytes, with an optional K, M or G suffix"
                throw WrongValue(valid: "\(words), such as 64M")
            }
            return number
        }
    }

    /// A number of bytes, perhaps with K, M or G; nil if it is invalid or larger than any setting allows.
    package static func size(_ text: String) -> Int? {
        let shifts: [String: Int] = [
            "": 0, "b": 0, "k": 10, "kb": 10, "kib": 10, "m": 20, "mb": 20, "mib": 20, "g": 30, "gb": 30, "gib": 30,
        ]
        let digits: Substring = text.prefix { !$0.isLetter && $0 != " " }
        guard let number = Int(digits),
            let shift: Int = shifts[text.dropFirst(digits.count).drop(while: { $0 == " " }).lowercased()]
        else { return nil }
        let (product, isOver) = number.multipliedReportingOverflow(by: 1 << shift)
        return isOver || product > BrokerConfiguration.bytesMax ? nil : product
    }
}

/// An invalid value.
package struct WrongValue: Error, CustomStringConvertible {
    /// Valid values, with an example.
    package var valid: String

    package init(valid: String) {
        self.valid = valid
    }

    package var description: String { Self.words + self.valid }

    /// The text that precedes `valid` in the description, by which `valid` can be located in the argument parser's
    /// message.
    package static let words = "expected "
}
