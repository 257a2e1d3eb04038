import Foundation
import NIOCore
import Protocol
import Testing

@testable import DunlinClientCommands

@Suite("How node sub prints messages")
struct MessageOutputTests {
    private static let message: PrintedMessage = {
        var message = Message("a/b", "hi \"é\"", qos: .atLeastOnce, retain: true)
        message.properties.contentType = "text"
        message.properties.messageExpiryInterval = 9
        message.properties.userProperties = [UserProperty("k", "v"), UserProperty("l", "w")]
        return PrintedMessage(message: message, packetID: 7, time: TimeOfDay(seconds: 5, nanoseconds: 1_002_003))
    }()

    private static func print(_ format: String, isPretty: Bool = false) throws -> String {
        var output: [UInt8] = []
        try OutputFormat(format, isPretty: isPretty).print(Self.message, to: &output)
        return String(decoding: output, as: UTF8.self)
    }

    /// The expected texts are the output of mosquitto_sub 2.0.11.
    @Test(
        "each -F format specifier of node sub prints the same text as in mosquitto_sub",
        arguments: [
            ("%t %p", "a/b hi \"é\""), ("%5t|%-5t|%.2t|%5.1t|", "  a/b|a/b  |a/|    a|"),
            ("%04l|%-4l|%l", "0007|7   |7"),
            ("%q%r%m", "117"), ("%x %X", "68692022c3a922 68692022C3A922"),
            ("%C|%6C|%E|%F|%3F|%R|%4R|", "text|  text|9||   |||"),
            ("%P", "k:v l:w"), ("%%@@\\\\\\t", "%@\\\t"), ("%U @N", "5.001002003 001002003"),
            ("%10p|%-10p|%2p", "   hi \"é\"|hi \"é\"   |hi"),
        ]
    )
    func formats(format: String, text: String) throws {
        #expect(try Self.print(format) == text)
    }

    @Test(
        "an invalid output format for node sub is refused with an error that mentions -F",
        arguments: ["%", "%5", "%-", "%y", "@", "\\", "\\q"]
    )
    func wrongFormats(format: String) {
        let error = #expect(throws: OutputFormat.Failure.self) { try OutputFormat(format) }
        #expect(error?.description.contains("-F") == true)
    }

    @Test("the JSON output of node sub has every field of a message, and keeps the numbers in a JSON payload unchanged")
    func json() throws {
        let text = try Self.print("%j")
        #expect(text.contains(",\"topic\":\"a/b\",\"qos\":1,\"retain\":1,\"payloadlen\":7,\"mid\":7,"))
        #expect(
            text.hasSuffix(
                "\"properties\":{\"user-properties\":{\"k\":\"v\",\"l\":\"w\"},\"content-type\":\"text\","
                    + "\"message-expiry-interval\":9},\"payload\":\"hi \\\"é\\\"\"}"
            )
        )
        let value = Message("t", "{ \"a b\" : [1.50,\n 2],\t\"c\\\" \": { } }")
        var output: [UInt8] = []
        try OutputFormat("%J").print(PrintedMessage(message: value), to: &output)
        #expect(String(decoding: output, as: UTF8.self).hasSuffix("\"payload\":{\"a b\":[1.50,2],\"c\\\" \":{}}}"))
        #expect(throws: OutputFormat.Failure.self) { try Self.print("%J") }
    }

    @Test("node sub prints the same content in pretty-printed JSON as in compact JSON")
    func pretty() throws {
        let spread = try Self.print("%j", isPretty: true)
        #expect(spread.split(separator: "\n").count == 17)
        #expect(spread.contains("\n\t\"topic\":\t\"a/b\",\n"))
        let objects = try [spread, Self.print("%j")].map {
            try JSONSerialization.jsonObject(with: Data($0.utf8)) as? NSDictionary
        }
        #expect(objects[0] == objects[1])
    }

    @Test("without a format, node sub prints only the payload, or the topic and the payload in verbose mode")
    func plain() throws {
        func print(_ payload: String, isVerbose: Bool, hasLineEnd: Bool = true) throws -> String {
            var printer = MessagePrinter(format: nil, isVerbose: isVerbose, hasLineEnd: hasLineEnd)
            try printer.add(Message("t", payload))
            return String(decoding: printer.output, as: UTF8.self)
        }
        #expect(try print("x", isVerbose: false) == "x\n")
        #expect(try print("x", isVerbose: true) == "t x\n")
        #expect(try print("x", isVerbose: true, hasLineEnd: false) == "t x")
        #expect(try print("", isVerbose: false) == "")
        #expect(try print("", isVerbose: true) == "t (null)\n")
    }
}
