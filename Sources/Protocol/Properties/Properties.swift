/// The properties of an MQTT 5 packet; all empty in MQTT 3.
///
/// All packet types share this type. Decoding and encoding check which properties a packet may carry.
/// Strings that are canonically equivalent are equal in Swift but not in MQTT: compare their `utf8`.
public struct Properties: Hashable, Sendable {
    // MARK: A message

    /// 1 if the payload is UTF-8 text.
    public var payloadFormatIndicator: UInt8?
    /// The lifetime of the message, in seconds.
    public var messageExpiryInterval: UInt32?
    public var contentType: String?
    public var responseTopic: String?
    public var correlationData: [UInt8]?
    /// The subscription identifiers: at most one in a SUBSCRIBE, and one for each matching subscription in a PUBLISH.
    public var subscriptionIdentifiers: [UInt32] = []
    public var topicAlias: UInt16?
    /// The delay before the will is published, in seconds.
    public var willDelayInterval: UInt32?

    // MARK: A session

    /// How long the session outlives its connection, in seconds; 0xFFFFFFFF for no expiry.
    public var sessionExpiryInterval: UInt32?
    public var assignedClientIdentifier: String?
    /// The keep alive interval that the server assigns, in seconds.
    public var serverKeepAlive: UInt16?
    public var authenticationMethod: String?
    public var authenticationData: [UInt8]?
    public var requestProblemInformation: Bool?
    public var requestResponseInformation: Bool?
    public var responseInformation: String?
    public var serverReference: String?

    // MARK: Limits

    public var receiveMaximum: UInt16?
    public var topicAliasMaximum: UInt16?
    /// The highest QoS that the server supports, 0 or 1. If absent, it supports QoS 2.
    public var maximumQoS: QoS?
    public var retainAvailable: Bool?
    /// The maximum packet size that the sender accepts, in bytes.
    public var maximumPacketSize: UInt32?
    public var wildcardSubscriptionAvailable: Bool?
    public var subscriptionIdentifierAvailable: Bool?
    public var sharedSubscriptionAvailable: Bool?

    // MARK: Any packet

    public var reasonString: String?
    public var userProperties: [UserProperty] = []

    public init() {}

    /// Whether no property is set.
    public var isEmpty: Bool {
        self == Properties()
    }
}

/// An application-defined name and value. A packet can repeat a name.
public struct UserProperty: Hashable, Sendable {
    public var name: String
    public var value: String

    public init(_ name: String, _ value: String) {
        self.name = name
        self.value = value
    }
}
