import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import DunlinControl
import Logging
import Support

/// The value of a setting, which may be invalid.
protocol SettingValue: ExpressibleByArgument, SettingForm {}

/// Describes the valid form of a value.
protocol SettingForm {
    /// Valid values with an example. The text follows "expected".
    static var valid: String { get }
}

extension Optional: SettingForm where Wrapped: SettingForm {
    static var valid: String { Wrapped.valid }
}

extension Array: SettingForm where Element: SettingForm {
    static var valid: String { Element.valid }
}

extension SettingValue where Self: CaseIterable {
    static var valid: String {
        let names = Self.allValueStrings
        let others = names.dropLast().joined(separator: ", ")
        return (others.isEmpty ? "" : "\(others) or ") + (names.last ?? "")
    }
}

extension SettingValue where Self: CaseIterable & RawRepresentable, Self.RawValue == String {
    /// Keywords are case-insensitive.
    init?(argument: String) {
        let keyword: String = argument.lowercased()
        guard let match: Self = Self.allCases.first(where: { $0.rawValue.lowercased() == keyword }) else { return nil }
        self = match
    }
}

/// A port flag's value.
enum Port: SettingValue, Equatable {
    /// 0 for any free port.
    case number(Int)
    case off

    static let valid = "a number from 0 to 65535, or off, such as 1883"

    /// Nil for off.
    var value: Int? { if case .number(let number) = self { number } else { nil } }

    init?(argument: String) {
        if argument.lowercased() == "off" {
            self = .off
        } else if let number = UInt16(argument) {
            self = .number(Int(number))
        } else {
            return nil
        }
    }

    var defaultValueDescription: String {
        switch self {
        case .number(let number): "\(number)"
        case .off: "off"
        }
    }
}

extension HostPort: SettingValue {
    var defaultValueDescription: String { self.text }
}

extension IPv4Address: SettingValue {
    static var valid: String { "an IPv4 address without a port or prefix length, such as 10.0.0.100" }
}

/// The value of `--bind` and similar flags: a host name or address to listen on.
struct BindAddress: SettingValue, Equatable {
    var host: String

    static let valid =
        "an address of this host without a port, such as 192.168.1.10 or ::1; set the port separately"

    init?(argument: String) {
        guard HostName.isValid(argument[...]) else { return nil }
        self.host = argument
    }

    var defaultValueDescription: String { self.host }

    /// Whether the same port on both addresses would conflict: one of them may mean all addresses.
    static func overlap(_ left: String?, _ right: String?) -> Bool {
        func covers(_ host: String?, _ other: String?) -> Bool {
            switch host {
            case nil, "::": true
            case "0.0.0.0": other?.contains(":") != true
            default: host == other
            }
        }
        return covers(left, right) || covers(right, left)
    }
}

/// The value of `--link-compression`.
enum CompressionLevel: SettingValue, Equatable {
    case level(Int)
    case off

    static let valid = "a level from 1 to 19, or off, such as 3"

    /// Nil for off.
    var value: Int? { if case .level(let level) = self { level } else { nil } }

    init?(argument: String) {
        if argument.lowercased() == "off" {
            self = .off
        } else if let level = Int(argument), (1...19).contains(level) {
            self = .level(level)
        } else {
            return nil
        }
    }

    var defaultValueDescription: String {
        switch self {
        case .level(let level): "\(level)"
        case .off: "off"
        }
    }
}

extension ClusterNodeConfiguration.GossipPace: SettingValue {}

/// The value of `--log-level`.
enum LogLevel: String, SettingValue, CaseIterable {
    case trace
    case debug
    case info
    case notice
    case warning
    case error
    case critical

    /// Also accepts the names that other programs use.
    init?(argument: String) {
        let aliases: [String: String] = ["information": "info", "warn": "warning", "fatal": "critical"]
        let keyword: String = argument.lowercased()
        self.init(rawValue: aliases[keyword] ?? keyword)
    }

    var level: Logger.Level { Logger.Level(rawValue: self.rawValue) ?? .info }
}

/// The value of `--log-format`.
enum LogFormat: String, SettingValue, CaseIterable {
    case text
    case json
}

/// A number of seconds, or no limit.
enum Duration: SettingValue, Equatable {
    case seconds(UInt32)
    case unlimited

    static let valid = "a number of seconds from 0 to 4294967294, or unlimited, such as 3600 or 7d"

    init?(argument: String) {
        if argument.lowercased() == "unlimited" {
            self = .unlimited
        } else if let seconds = TimeValue.seconds(argument).flatMap({ UInt32(exactly: $0) }), seconds < UInt32.max {
            self = .seconds(seconds)
        } else {
            return nil
        }
    }

    var defaultValueDescription: String {
        switch self {
        case .seconds(let seconds): "\(seconds)"
        case .unlimited: "unlimited"
        }
    }
}

extension FilePath: SettingValue {
    static let valid: String = "a path, such as /etc/dunlin/file"
}

/// Parsers for names. They must be printable, as they appear in logs and are sent to other nodes.
enum PlainName {
    /// The value of `--name`.
    static let node = Self.upTo(128, example: "gateway3")
    /// The value of `--zone`. Short, as it has to fit into the 512 bytes that gossip has for all tags of a node.
    static let zone = Self.upTo(64, example: "hall2")

    private static func upTo(_ bytesMax: Int, example: String) -> @Sendable (String) throws -> String {
        { text in
            let isPrintable = text.utf8.allSatisfy { (0x21...0x7e).contains($0) }
            guard !text.isEmpty, text.utf8.count <= bytesMax, isPrintable else {
                throw WrongValue(
                    valid: "up to \(bytesMax) printable ASCII characters without spaces, such as \(example)"
                )
            }
            return text
        }
    }
}

/// The value of `--gossip-label`. Every packet contains it, after one byte with its length.
enum GossipLabel {
    static let parse: @Sendable (String) throws -> String = { text in
        guard (1...255).contains(text.utf8.count) else { throw ValidationError("expected 1 to 255 bytes") }
        return text
    }
}
