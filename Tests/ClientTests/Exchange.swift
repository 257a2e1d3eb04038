import NIOCore
import Protocol
import Testing

/// The messages that client and server exchange in a test, and the check that they have arrived.
enum Exchange {
    static let sent = (0..<8).map { index in
        Message("t/\(index)", "m\(index)", qos: index % 3 == 0 ? .atLeastOnce : .exactlyOnce)
    }

    static let received = (0..<6).map { index in
        let qos: QoS = index % 2 == 0 ? .exactlyOnce : .atLeastOnce
        return Publish(topic: "o", payload: ByteBuffer(string: "o\(index)"), qos: qos, packetID: UInt16(index + 1))
    }

    /// Expects that QoS 1 messages arrived at least once and QoS 2 messages exactly once, both in order.
    ///
    /// - Parameter moment: when the connection or the process ended, for the failure message.
    static func expectAll(taken: [Publish], read: [String], _ moment: String) {
        Self.check(taken.map { String(buffer: $0.payload) }, of: Self.sent.map { ($0.text, $0.qos) }, "sent, \(moment)")
        Self.check(read, of: Self.received.map { (String(buffer: $0.payload), $0.qos) }, "received, \(moment)")
    }

    private static func check(_ found: [String], of expected: [(text: String, qos: QoS)], _ when: String) {
        var first: [String] = []
        for text in found where !first.contains(text) { first.append(text) }
        #expect(first == expected.map(\.text), "\(when)")
        for (text, qos) in expected where qos == .exactlyOnce {
            #expect(found.count { $0 == text } == 1, "\(text), \(when)")
        }
    }
}
