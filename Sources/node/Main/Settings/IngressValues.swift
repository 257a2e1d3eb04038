import ArgumentParser
import Dunlin
import DunlinClientCommands
import Protocol

/// A value of `--message-expiry`.
struct MessageExpiryValue: SettingValue {
    static let valid: String =
        "a topic filter without commas, outside $SYS and $share, an equals sign and a duration in whole seconds from "
        + "1s to 49710d, such as commands/#=5m"

    let rule: BrokerConfiguration.MessageExpiryRule

    init?(argument: String) {
        // The filter may contain equals signs too.
        guard let separator = argument.utf8.lastIndex(of: UInt8(ascii: "=")) else { return nil }
        let filter = String(decoding: argument.utf8[..<separator], as: UTF8.self)
        let duration = String(decoding: argument.utf8[separator...].dropFirst(), as: UTF8.self)

        guard ClientTopicFilter(argument: filter) != nil,
            let seconds = TimeValue.seconds(duration),
            BrokerConfiguration.MessageExpiryRule.secondsRange.contains(seconds)
        else { return nil }
        self.rule = BrokerConfiguration.MessageExpiryRule(filter: filter, interval: .seconds(seconds))
    }

    /// Whether this rule matches every topic of another one.
    func covers(_ other: MessageExpiryValue) -> Bool {
        // The pointers do not leave the closures.
        Array(self.rule.filter.utf8).withUnsafeBytes { own in
            Array(other.rule.filter.utf8).withUnsafeBytes { FilterRelation.covers(own, $0) }
        }
    }

    /// The same for every spelling of a duration, because `node check` compares this text.
    var defaultValueDescription: String { "\(self.rule.filter)=\(self.rule.interval.components.seconds)" }
}

/// A value of `--stamp` or `--failover-replay`.
struct ClientTopicFilter: SettingValue {
    static let valid: String = "a topic filter without commas, outside $SYS and $share, such as plant/#"

    let text: String

    init?(argument: String) {
        guard FilterText.isPlausible(argument), BrokerConfiguration.isIngressFilter(argument) else { return nil }
        self.text = argument
    }

    var defaultValueDescription: String { self.text }
}

/// A topic filter that a bridge rule is made from. The rest is validated with the bridge.
struct FilterText: SettingValue {
    static let valid: String = "a topic filter without commas, such as plant/#"

    let text: String

    init?(argument: String) {
        guard Self.isPlausible(argument) else { return nil }
        self.text = argument
    }

    /// Nearly any text is a valid filter. The value of a switch or a list with commas would silently match nothing.
    static func isPlausible(_ text: String) -> Bool {
        !text.contains(",") && (SettingLayer.boolean(text) == nil || Int(text) != nil)
    }

    var defaultValueDescription: String { self.text }
}
