import ArgumentParser
import Dunlin
import DunlinClientCommands

/// A value of `--message-expiry`.
struct MessageExpiryValue: SettingValue {
    static let valid: String =
        "a topic filter outside $SYS and $share, an equals sign and a duration in whole seconds from 1s to 49710d, "
        + "such as commands/#=5m"

    let rule: BrokerConfiguration.MessageExpiryRule

    init?(argument: String) {
        // The filter may contain equals signs too.
        guard let separator = argument.utf8.lastIndex(of: UInt8(ascii: "=")) else { return nil }
        let filter = String(decoding: argument.utf8[..<separator], as: UTF8.self)
        let duration = String(decoding: argument.utf8[separator...].dropFirst(), as: UTF8.self)

        guard BrokerConfiguration.isIngressFilter(filter),
            let seconds = TimeValue.seconds(duration),
            BrokerConfiguration.MessageExpiryRule.secondsRange.contains(seconds)
        else { return nil }
        self.rule = BrokerConfiguration.MessageExpiryRule(filter: filter, interval: .seconds(seconds))
    }

    /// The same for every spelling of a duration, because `node check` compares this text.
    var defaultValueDescription: String { "\(self.rule.filter)=\(self.rule.interval.components.seconds)" }
}

/// A value of `--stamp`.
struct StampFilter: SettingValue {
    static let valid: String = "a topic filter outside $SYS and $share, such as plant/#"

    let text: String

    init?(argument: String) {
        guard BrokerConfiguration.isIngressFilter(argument) else { return nil }
        self.text = argument
    }

    var defaultValueDescription: String { self.text }
}
