import Logging
import NIOCore
import Protocol
import Support

/// Applies the `IngressRules` to the messages that enter the cluster at one shard. Owned by the shard's event loop.
final class Ingress {
    let rules: IngressRules
    private var warnings: WindowedRateLimit = WindowedRateLimit(in: .seconds(10))

    /// Returns nil if the configuration has no rules.
    init?(_ configuration: BrokerConfiguration) {
        guard let rules = IngressRules(configuration) else { return nil }
        self.rules = rules
    }

    /// Calls `body` with the message as it is to be published. The view is valid only during the call.
    @inline(never)
    func apply<Result>(
        to message: MessageView,
        clientID: String?,
        userName: String?,
        on shard: Shard,
        _ body: (MessageView) -> Result
    ) -> Result {
        var message = message
        if let lifetime = self.rules.lifetime(of: message) { message.expiry = shard.nowMilliseconds + lifetime }
        guard self.rules.stamps(message.topic) else { return body(message) }
        // Each call needs its own buffer, because routing can close a connection and publish its will.
        var properties = shard.buffers.take()
        defer { shard.buffers.recycle(properties) }
        let stamp = ArrivalStamp(milliseconds: shard.wallMilliseconds, clientID: clientID, userName: userName)
        if self.rules.writeProperties(of: message, with: stamp, to: &properties), self.warnings.take(shard.now) {
            shard.logger.warning(
                "replacing the stamp of a message; to keep another broker's stamps, leave its topics out of --stamp",
                metadata: [
                    "client": "\((clientID ?? "").logged)",
                    "topic": "\(String(decoding: message.topic, as: UTF8.self).logged)",
                ]
            )
        }
        return properties.withUnsafeReadableBytes {
            message.properties = $0
            return body(message)
        }
    }
}

@available(*, unavailable)
extension Ingress: Sendable {}

extension Delivery {
    /// Calls `body` with a message that enters the cluster, after applying any `IngressRules`.
    @inline(__always)
    func withIngressRules<Result>(
        _ message: MessageView,
        clientID: @autoclosure () -> String?,
        userName: @autoclosure () -> String? = nil,
        _ body: (MessageView) -> Result
    ) -> Result {
        guard let ingress = self.ingress else { return body(message) }
        return ingress.apply(to: message, clientID: clientID(), userName: userName(), on: self.shard, body)
    }
}
