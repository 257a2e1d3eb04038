public import NIOCore

/// An application message, as used by the broker and client APIs. `Publish` is the packet that carries it.
public struct Message: Hashable, Sendable {
    /// The topic name. Compare the `utf8` of topics, not the strings.
    public var topic: String
    public var payload: ByteBuffer
    public var qos: QoS
    /// The retain flag. Set it to store the message as its topic's retained message. On a received message, it normally
    /// indicates a stored value rather than a live one.
    public var retain: Bool
    /// Nil if there are no properties, as in most messages. Without the box, every message would be 256 bytes larger.
    private var box: PropertiesBox?

    /// Creates a message with a binary payload.
    public init(_ topic: String, _ payload: ByteBuffer, qos: QoS = .atMostOnce, retain: Bool = false) {
        self.topic = topic
        self.payload = payload
        self.qos = qos
        self.retain = retain
    }

    /// Creates a message with a UTF-8 payload.
    public init(_ topic: String, _ text: String, qos: QoS = .atMostOnce, retain: Bool = false) {
        self.init(topic, ByteBuffer(string: text), qos: qos, retain: retain)
    }

    /// Whether the message has properties. This is cheaper than reading `properties`.
    package var hasProperties: Bool { self.box != nil }

    /// The MQTT 5 properties. They are empty in MQTT 3.
    public var properties: Properties {
        get { self.box?.properties ?? Properties() }
        set { self.box = newValue.isEmpty ? nil : PropertiesBox(newValue) }
    }

    /// The payload decoded as UTF-8, with invalid sequences replaced by U+FFFD.
    public var text: String { String(decoding: self.payload.readableBytesView, as: UTF8.self) }

    /// The first user property of that name. Setting it replaces all of that name; nil removes them.
    public subscript(userProperty name: String) -> String? {
        get { self.box?.properties.userProperties.first { $0.name.utf8.elementsEqual(name.utf8) }?.value }
        set {
            var properties = self.properties
            let isNamed = { (property: UserProperty) in property.name.utf8.elementsEqual(name.utf8) }
            let position = properties.userProperties.firstIndex(where: isNamed) ?? properties.userProperties.count
            properties.userProperties.removeAll(where: isNamed)
            if let newValue { properties.userProperties.insert(UserProperty(name, newValue), at: position) }
            self.properties = properties
        }
    }
}

/// Properties that never change, so that copies of a message can share them.
private final class PropertiesBox: Hashable, Sendable {
    let properties: Properties

    init(_ properties: Properties) {
        self.properties = properties
    }

    static func == (first: PropertiesBox, second: PropertiesBox) -> Bool {
        first === second || first.properties == second.properties
    }

    func hash(into hasher: inout Hasher) {
        hasher.combine(self.properties)
    }
}
