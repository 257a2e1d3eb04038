import Foundation
import NIOCore
import Protocol
import Testing

@Suite("Payload and interval conversions")
struct MessageConversionTests {
    @Test("a message is created from any bytes, and returns only the readable ones")
    func payloads() {
        var buffer = ByteBuffer(bytes: [9, 0, 255])
        buffer.moveReaderIndex(forwardBy: 1)
        let array: [UInt8] = [0, 255]
        let messages: [Message] = [
            Message("a", buffer), Message("a", array), Message("a", [0, 255]), Message("a", Data(array)),
            Message("a", Data([9, 0, 255]).dropFirst()),
        ]
        for message in messages {
            #expect(message.bytes == array)
            #expect(message.data == Data(array))
        }
        #expect(Message("a", []).data.isEmpty)
        #expect(Message("a", Data()).bytes.isEmpty)
    }

    @Test("a payload whose type is inferred is unambiguous")
    func inference() {
        #expect(Message("a", "").bytes.isEmpty)
        #expect(Message("a", .init(bytes: [1, 2])).bytes == [1, 2])
        #expect(Message("a", .init(repeating: 7, count: 2)).bytes == [7, 7])
    }

    static let intervals: [(Duration, UInt32)] = [
        (.zero, 0), (.nanoseconds(1), 1), (.seconds(2), 2), (.milliseconds(2001), 3), (.milliseconds(-1500), 0),
        (.seconds(UInt32.max) + .nanoseconds(1), .max), (.seconds(Int64.max) * 4, .max), (.seconds(Int64.min) * 4, 0),
    ]

    @Test(
        "a duration is rounded up to whole seconds and limited to the interval's range",
        arguments: 0..<intervals.count
    )
    func durations(index: Int) {
        let (duration, seconds) = Self.intervals[index]
        var message = Message("a", "")
        message.expiry = duration
        #expect(message.properties.messageExpiryInterval == seconds)
        #expect(message.expiry == .seconds(seconds))
        message.expiry = nil
        #expect(message == Message("a", ""))
        var will = Will(topic: "a", payload: [])
        will.delay = duration
        #expect(will.properties.willDelayInterval == seconds)
        #expect(will.delay == .seconds(seconds))
    }
}
