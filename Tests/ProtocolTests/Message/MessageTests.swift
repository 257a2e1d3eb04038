import NIOCore
import Protocol
import Testing

@Suite("Messages")
struct MessageTests {
    @Test("a Message value occupies 56 bytes of memory")
    func size() {
        #expect(MemoryLayout<Message>.size <= 56)
        #expect(MemoryLayout<Message>.stride == 56)
    }

    @Test("a message has a text or binary payload, and defaults to QoS 0 and not retained")
    func payload() {
        let text = Message("a/b", "größer")
        #expect(text.topic == "a/b" && text.text == "größer" && text.qos == .atMostOnce && !text.retain)
        #expect(text.payload.readableBytes == 8)
        let bytes = Message("a/b", ByteBuffer(bytes: [0x61, 0xff]), qos: .exactlyOnce, retain: true)
        #expect(bytes.text == "a\u{fffd}" && bytes.qos == .exactlyOnce && bytes.retain)
        #expect(Message("a/b", ByteBuffer()).text.isEmpty)
    }

    @Test("changing the properties of a copy of a message leaves the original unchanged")
    func copies() {
        var first = Message("t", "x")
        first.properties.contentType = "text/plain"
        var second = first
        second.properties.contentType = "text/html"
        second[userProperty: "a"] = "b"
        #expect(first.properties.contentType == "text/plain" && first[userProperty: "a"] == nil)
        #expect(second.properties.contentType == "text/html" && second[userProperty: "a"] == "b")
    }

    @Test("a message whose properties were set and then cleared equals a message that never had properties")
    func equality() {
        var first = Message("t", "x")
        var second = first
        first.properties.responseTopic = "answers"
        #expect(first != second)
        second.properties.responseTopic = "answers"
        #expect(first == second && first.hashValue == second.hashValue)
        first.properties = Properties()
        #expect(first == Message("t", "x") && first != second)
        #expect(first.properties.isEmpty)
    }

    @Test("setting a message's user property replaces all values of that name, and setting nil removes them")
    func userProperties() {
        var message = Message("t", "x")
        message.properties.userProperties = [
            UserProperty("a", "1"), UserProperty("b", "2"), UserProperty("a", "3"), UserProperty("c", "4"),
        ]
        #expect(message[userProperty: "a"] == "1" && message[userProperty: "d"] == nil)
        message[userProperty: "a"] = "5"
        message[userProperty: "d"] = "6"
        #expect(
            message.properties.userProperties == [
                UserProperty("a", "5"), UserProperty("b", "2"), UserProperty("c", "4"), UserProperty("d", "6"),
            ]
        )
        message[userProperty: "b"] = nil
        #expect(message.properties.userProperties.map(\.name) == ["a", "c", "d"])
    }

    @Test("user property names that differ only in Unicode normalization are treated as different names")
    func canonicalEquivalence() {
        var message = Message("t", "x")
        message[userProperty: "\u{e9}"] = "composed"
        message[userProperty: "e\u{301}"] = "decomposed"
        #expect(message.properties.userProperties.count == 2)
        #expect(message[userProperty: "\u{e9}"] == "composed")
    }
}
