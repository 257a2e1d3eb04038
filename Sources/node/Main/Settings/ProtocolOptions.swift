import ArgumentParser
import Dunlin
import DunlinAdminCommands
import Support

/// Choices that MQTT leaves to the broker.
struct ProtocolOptions: OptionsWithTraits {
    static let traits: SettingTraits = SettingTraits(
        CodingKeys.self,
        reloadable: [.maxSessionExpiry, .maxKeepAlive, .maxKeepAliveMqtt3, .strictTopics, .shareStrategy],
        sameOnAllNodes: [
            .maxSessionExpiry, .maxKeepAlive, .retain, .sparkplugAware, .strictTopics, .topicAliasMaximum,
            .shareStrategy, .messageExpiry, .stamp,
        ]
    )

    @Option(
        help: ArgumentHelp(
            "Maximum time to keep an offline client's session, or unlimited.",
            valueName: "seconds"
        )
    )
    var maxSessionExpiry = Duration.unlimited

    @Option(
        help: ArgumentHelp(
            "Maximum keep alive interval for MQTT 5 clients. (default: no limit)",
            valueName: "seconds"
        ),
        transform: Number.seconds(1...65_535)
    )
    var maxKeepAlive: Int?

    @Flag(inversion: .prefixedNo, help: "Refuse MQTT 3 clients whose keep alive is 0 or exceeds --max-keep-alive.")
    var maxKeepAliveMqtt3 = false

    @Flag(inversion: .prefixedNo, help: "Allow clients to publish retained messages.")
    var retain = BrokerConfiguration.standard.allowsRetained

    @Flag(inversion: .prefixedNo, help: "Retain the last Sparkplug NBIRTH and DBIRTH under $sparkplug/certificates.")
    var sparkplugAware: Bool = false

    @Flag(inversion: .prefixedNo, help: "Refuse messages and wills whose topic has a control character.")
    var strictTopics: Bool = true

    @Option(
        help: ArgumentHelp(
            "Expiry interval for messages that match the filter and have none. Repeatable; the first match applies.",
            valueName: "filter=duration"
        )
    )
    var messageExpiry: [MessageExpiryValue] = []

    @Option(
        help: ArgumentHelp(
            "Add the arrival time, client ID and user name to matching messages as user properties. Repeatable.",
            valueName: "filter"
        )
    )
    var stamp: [ClientTopicFilter] = []

    // Receive Maximum and the topic aliases are not reloadable, because they have been announced to clients.
    @Option(
        help: .number(
            "Maximum QoS 1 and 2 messages in flight from each client.",
            "count",
            default: \.receiveMaximum
        ),
        transform: Number.count(1...65_535)
    )
    var receiveMaximum = Int(BrokerConfiguration.standard.receiveMaximum)

    @Option(
        help: .number(
            "Maximum topic aliases that a client may send; 0 disables them.",
            "count",
            default: \.topicAliasMaximum
        ),
        transform: Number.count(0...65_535)
    )
    var topicAliasMaximum = Int(BrokerConfiguration.standard.topicAliasMaximum)

    @Option(
        help: .number(
            "Maximum topic aliases that the node sends to a client; 0 disables them.",
            "count",
            default: \.outboundTopicAliasMaximum
        ),
        transform: Number.count(0...65_535)
    )
    var outboundTopicAliases = Int(BrokerConfiguration.standard.outboundTopicAliasMaximum)

    @Option(
        help: ArgumentHelp(
            "Response Information for MQTT 5 clients that request it; %c is replaced by the client ID.",
            valueName: "text"
        )
    )
    var responseInformation: String?

    @Option(
        help: ArgumentHelp("How a shared subscription selects the member that receives a message.", valueName: "how")
    )
    var shareStrategy = BrokerConfiguration.standard.shareStrategy

    var conflicts: [String] {
        let hidden: [String] = self.messageExpiry.enumerated().compactMap { index, value in
            self.messageExpiry[..<index].first { $0.covers(value) }.map {
                "message-expiry: the rule for \(value.rule.filter.logged) has no effect, because the rule for "
                    + "\($0.rule.filter.logged) comes first; put the more specific rule first"
            }
        }
        let lacksMaximum: Bool = self.maxKeepAliveMqtt3 && self.maxKeepAlive == nil
        return hidden + (lacksMaximum ? ["max-keep-alive-mqtt3 needs max-keep-alive"] : [])
    }

    func apply(to configuration: inout BrokerConfiguration) {
        switch self.maxSessionExpiry {
        case .seconds(let seconds): configuration.maximumSessionExpiryInterval = .seconds(seconds)
        case .unlimited: configuration.maximumSessionExpiryInterval = nil
        }
        configuration.maximumKeepAliveInterval = self.maxKeepAlive.map { .seconds($0) }
        configuration.limitsMQTT3KeepAlive = self.maxKeepAliveMqtt3
        configuration.allowsRetained = self.retain
        configuration.isSparkplugAware = self.sparkplugAware
        configuration.hasStrictTopics = self.strictTopics
        configuration.messageExpiryRules = self.messageExpiry.map(\.rule)
        configuration.stampFilters = self.stamp.map(\.text)
        configuration.receiveMaximum = UInt16(clamping: self.receiveMaximum)
        configuration.topicAliasMaximum = UInt16(clamping: self.topicAliasMaximum)
        configuration.outboundTopicAliasMaximum = UInt16(clamping: self.outboundTopicAliases)
        configuration.responseInformation = self.responseInformation
        configuration.shareStrategy = self.shareStrategy
    }
}

extension BrokerConfiguration.ShareStrategy: SettingValue {}
