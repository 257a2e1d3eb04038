import NIOCore

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The parts of a station's health message that headquarters shows. The station is not trusted, so every text and list
/// is bounded.
struct StationReport: Sendable {
    private struct Message: Decodable {
        struct Member: Decodable {
            var name: String
            var version: String?
        }

        struct Bridge: Decodable {
            private enum CodingKeys: String, CodingKey {
                case healthTopic = "health_topic"
                case queuedMessages = "queued_messages"
                case bytesPerMonth = "bytes_per_month"
            }

            var healthTopic: String?
            var queuedMessages: Int?
            var bytesPerMonth: Int?
        }

        var status: String
        var node: String
        var members: [Member]
        var alerts: [Station.Problem]
        var bridges: [Bridge]?
    }

    private static let bytesMax: Int = 64 << 10
    private static let alertsMax: Int = 5

    let status: String
    /// Whether this is the bridge's will, or the last message of a gateway that stopped. Neither comes from a node.
    let isFromBridge: Bool
    let alerts: [Station.Problem]
    let release: String?
    let queuedMessages: Int?
    let bytesPerMonth: Int?

    /// Nil unless the payload is a health message.
    init?(_ payload: ByteBuffer, topic: String) {
        guard payload.readableBytes <= Self.bytesMax,
            let message: Message = try? JSONDecoder().decode(Message.self, from: Data(payload.readableBytesView))
        else { return nil }
        let bridge: Message.Bridge? = message.bridges?.first { $0.healthTopic == topic }
        self.status = message.status
        self.isFromBridge = message.node.isEmpty
        self.alerts = message.alerts.prefix(Self.alertsMax).map {
            Station.Problem(
                kind: Self.shortened($0.kind, to: 40),
                severity: Self.shortened($0.severity, to: 10),
                message: Self.shortened($0.message, to: 200)
            )
        }
        self.release = message.members.first { $0.name == message.node }?.version.map { Self.shortened($0, to: 20) }
        self.queuedMessages = bridge?.queuedMessages.map { max(0, $0) }
        self.bytesPerMonth = bridge?.bytesPerMonth.map { max(0, $0) }
    }

    private static func shortened(_ text: String, to count: Int) -> String { String(text.unicodeScalars.prefix(count)) }
}
