import Logging
import NIOCore
import Protocol
import Testing

@testable import LocalBroker

@Suite("Checking what the application publishes")
struct LocalEncoderTests {
    private let encoder = LocalEncoder(
        maximumPacketSize: 100,
        topics: TopicLimits(maximumLength: 30, maximumLevels: 4),
        clock: MonotonicClock(startMilliseconds: 1000, at: .now()),
        disallowedTopics: DisallowedTopics(
            isStrict: true,
            logger: Logger(label: "test") { _ in SwiftLogNoOpLogHandler() }
        )
    )

    @Test(
        "an invalid in-process message is refused with an MQTT reason code and an explanation of the problem",
        arguments: [
            (Message("", "x"), ReasonCode.topicNameInvalid, "empty"),
            (Message("a/+/b", "x"), .topicNameInvalid, "wildcard"),
            (Message("a/#", "x"), .topicNameInvalid, "wildcard"),
            (Message("a\0b", "x"), .topicNameInvalid, "U+0000"),
            (Message("$SYS/broker/uptime", "x"), .notAuthorized, "choose a topic outside $SYS"),
            (Message("$SYS", "x"), .notAuthorized, "choose a topic outside $SYS"),
            (Message("a\r", "x"), .topicNameInvalid, "--strict-topics"),
            (Message(String(repeating: "a", count: 31), "x"), .topicNameInvalid, "raise maximumTopicLength (30)"),
            (Message("a/b/c/d/e", "x"), .topicNameInvalid, "raise maximumTopicLevels (4)"),
            (Message("a", String(repeating: "x", count: 100)), .packetTooLarge, "raise maximumPacketSize (100)"),
        ]
    )
    func refusals(_ message: Message, _ reason: ReasonCode, _ text: String) throws {
        var records = ByteBuffer()
        let refusal = try #require(self.encoder.append(message, to: &records))
        #expect(refusal.reason == reason)
        #expect(refusal.text.contains(text))
        #expect("\(refusal)".hasSuffix("(\(reason))"))
        #expect(records.readableBytes == 0)
    }

    @Test("an in-process message with a property that is invalid in PUBLISH is refused")
    func properties() throws {
        var records = ByteBuffer()
        for change: (inout Properties) -> Void in [
            { $0.sessionExpiryInterval = 1 }, { $0.payloadFormatIndicator = 2 }, { $0.responseTopic = "a/#" },
            { $0.contentType = String(repeating: "x", count: 70_000) },
        ] {
            var message = Message("t", "x")
            change(&message.properties)
            #expect(try #require(self.encoder.append(message, to: &records)).reason == .malformedPacket)
            #expect(records.readableBytes == 0)
        }
    }

    @Test("encoding and decoding an in-process message removes only its topic alias and subscription identifiers")
    func roundTrip() {
        var message = Message("a/b/c/d", "payload", qos: .exactlyOnce, retain: true)
        message.properties.contentType = "text/plain"
        message.properties.correlationData = [1, 2]
        message.properties.topicAlias = 7
        message.properties.subscriptionIdentifiers = [9]
        message.properties.messageExpiryInterval = 60
        message[userProperty: "a"] = "b"
        var records = ByteBuffer()
        #expect(self.encoder.append(message, to: &records) == nil)
        let length = records.readInteger(as: UInt8.self).map { Int($0) }
        #expect(length == records.readableBytes)
        let now = self.encoder.clock.milliseconds(at: .now())
        var expected = message
        expected.properties.topicAlias = nil
        expected.properties.subscriptionIdentifiers = []
        #expect(Message(record: records, nowMilliseconds: now) == expected)
        #expect(Message(record: records, nowMilliseconds: now + 61_000) == nil)
    }

    @Test("a small message that is read from a large batch does not keep the batch's memory alive")
    func memory() throws {
        var records = ByteBuffer()
        #expect(self.encoder.append(Message("t", "small"), to: &records) == nil)
        let count = records.readableBytes - 1
        records.writeRepeatingByte(0, count: 100_000)
        let record = try #require(records.getSlice(at: 1, length: count))
        let message = try #require(Message(record: record, nowMilliseconds: 0))
        #expect(message.text == "small" && message.payload.storageCapacity < 100)
    }
}
