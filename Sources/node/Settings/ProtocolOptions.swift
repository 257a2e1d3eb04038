import ArgumentParser
import Dunlin

/// Choices that MQTT leaves to the broker.
struct ProtocolOptions: ParsableArguments {
    @Option(
        help: ArgumentHelp(
            "Seconds that a session is kept for a client that is away, or unlimited.",
            valueName: "seconds"
        )
    )
    var maxSessionExpiry = Duration.unlimited

    @Option(
        help: ArgumentHelp(
            "The longest keep alive of an MQTT 5 client; each has its own unless set.",
            valueName: "seconds"
        ),
        transform: Number.seconds(1...65_535)
    )
    var maxKeepAlive: Int?

    @Flag(inversion: .prefixedNo, help: "Refuse MQTT 3 clients with a longer keep alive than that, or none.")
    var maxKeepAliveMqtt3 = false

    @Flag(inversion: .prefixedNo, help: "Clients may publish retained messages.")
    var retain = BrokerConfiguration.standard.allowsRetained

    @Option(
        help: .number(
            "QoS 1 and 2 messages taken from a client and not yet acknowledged.",
            "count",
            default: \.receiveMaximum
        ),
        transform: Number.count(1...65_535)
    )
    var receiveMaximum = Int(BrokerConfiguration.standard.receiveMaximum)

    @Option(
        help: .number("Topic aliases that a client may use; 0 for none.", "count", default: \.topicAliasMaximum),
        transform: Number.count(0...65_535)
    )
    var topicAliasMaximum = Int(BrokerConfiguration.standard.topicAliasMaximum)

    @Option(
        help: .number(
            "Topic aliases used towards a client that takes some; 0 for none.",
            "count",
            default: \.outboundTopicAliasMaximum
        ),
        transform: Number.count(0...65_535)
    )
    var outboundTopicAliases = Int(BrokerConfiguration.standard.outboundTopicAliasMaximum)

    @Option(
        help: ArgumentHelp(
            "Response information for MQTT 5 clients that ask for it; %c stands for the client identifier.",
            valueName: "text"
        )
    )
    var responseInformation: String?

    @Option(help: ArgumentHelp("Which member of a shared subscription's group gets a message.", valueName: "how"))
    var shareStrategy = BrokerConfiguration.standard.shareStrategy

    var conflicts: [String] {
        self.maxKeepAliveMqtt3 && self.maxKeepAlive == nil
            ? ["max-keep-alive-mqtt3 needs max-keep-alive, the limit"] : []
    }

    func apply(to configuration: inout BrokerConfiguration) {
        switch self.maxSessionExpiry {
        case .seconds(let seconds): configuration.maximumSessionExpiry = seconds
        case .unlimited: configuration.maximumSessionExpiry = .max
        }
        configuration.maximumKeepAlive = self.maxKeepAlive.map(UInt16.init(clamping:))
        configuration.limitsMQTT3KeepAlive = self.maxKeepAliveMqtt3
        configuration.allowsRetained = self.retain
        configuration.receiveMaximum = UInt16(clamping: self.receiveMaximum)
        configuration.topicAliasMaximum = UInt16(clamping: self.topicAliasMaximum)
        configuration.outboundTopicAliasMaximum = UInt16(clamping: self.outboundTopicAliases)
        configuration.responseInformation = self.responseInformation
        configuration.shareStrategy = self.shareStrategy
    }
}

extension BrokerConfiguration.ShareStrategy: SettingValue {}
