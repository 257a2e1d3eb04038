import Dunlin
import DunlinControl
import LocalBroker
import NIOCore
import Protocol
import Support

/// The routes for retained messages. Every node has all retained messages, so no peer is queried.
extension ConsoleAPI {
    struct Level: Encodable, Sendable {
        var name: String
        /// The full topic name, up to and including this level.
        var topic: String
        /// Whether this topic has a retained message. The `levels` field says whether there are topics below this
        /// topic.
        var message: Bool
        var levels: Bool
    }

    struct RetainedMessage: Encodable, Sendable {
        /// The maximum number of bytes returned per payload.
        static let payloadBytesMax = 256

        var topic: String
        var published: String
        var qos: UInt8
        /// The start of the payload if it is text. Otherwise `payloadBase64` is set.
        var payload: String?
        var payloadBase64: String?
        var payloadSize: Int
        /// Nil if the message never expires.
        var expirySeconds: UInt32?

        private enum CodingKeys: String, CodingKey {
            case topic, published, qos, payload
            case payloadBase64 = "payload_base64"
            case payloadSize = "payload_size"
            case expirySeconds = "expiry_seconds"
        }

        init(_ item: RetainedItem) {
            let size = item.message.payload.readableBytes
            let bytes = Array(item.message.payload.readableBytesView.prefix(Self.payloadBytesMax))
            self.topic = item.message.topic
            self.published = TimeText.of(milliseconds: item.time)
            self.qos = item.message.qos.rawValue
            self.payload = PayloadText.text(bytes, isTruncated: size > bytes.count)
            self.payloadBase64 = self.payload == nil ? Base64.encode(bytes) : nil
            self.payloadSize = size
            self.expirySeconds = item.message.properties.messageExpiryInterval
        }
    }

    private static let limits = 1...1000
    private static let limitDefault = 100

    private func cursor(_ parameters: RouteParameters) throws(ConsoleProblem) -> RetainedCursor {
        try parameters.value("after", "the 'next' value from the previous page") {
            Base64.decodeForURLs($0).map { RetainedCursor(key: $0) }
        } ?? .start
    }

    func topics(_ parameters: RouteParameters) async throws(ConsoleProblem) -> ItemPage<Level> {
        let parent = parameters["under"].map { $0.hasSuffix("/") ? String($0.dropLast()) : $0 }
        let (levels, next) = self.requests.node.broker.retainedLevels(
            below: parent,
            from: try self.cursor(parameters),
            limit: try parameters.number("limit", in: Self.limits) ?? Self.limitDefault
        )
        let items = levels.map { level in
            let name = String(decoding: level.name, as: UTF8.self)
            return Level(
                name: name,
                topic: parent.map { "\($0)/\(name)" } ?? name,
                message: level.hasMessage,
                levels: level.hasLevels
            )
        }
        return ItemPage(items: items, next: next.map { Base64.encodeForURLs($0.key) })
    }

    func retained(_ parameters: RouteParameters) async throws(ConsoleProblem) -> ItemPage<RetainedMessage> {
        let filter = parameters["filter"] ?? "#"
        guard TopicFilter.isValid(filter, shared: false) else {
            throw ConsoleProblem(.badParameter, "'filter' must be a topic filter such as plant/#.")
        }
        let wantsAll = try parameters.value("all", "true or false") { Bool($0) } ?? false
        guard !wantsAll || parameters["filter"] == nil else {
            throw ConsoleProblem(.badParameter, "Specify either 'filter' or 'all'.")
        }
        let wanted = try parameters.value("control-characters", "true or false") { Bool($0) }
        let (items, next) = await self.requests.node.broker.retainedPage(
            matching: wantsAll ? nil : filter,
            from: try self.cursor(parameters),
            limit: try parameters.number("limit", in: Self.limits) ?? Self.limitDefault,
            where: { wanted == nil || TopicName.hasDisallowedCharacter($0) == wanted }
        )
        return ItemPage(items: items.map { RetainedMessage($0) }, next: next.map { Base64.encodeForURLs($0.key) })
    }

    /// Returns the raw payload.
    func message(_ parameters: RouteParameters) async throws(ConsoleProblem) -> ConsoleResponse {
        let topic = try parameters.required("topic", "the topic of a retained message")
        guard let message = await self.requests.node.broker.retainedMessage(topic) else {
            throw Self.noMessage(topic)
        }
        // Ignore the publisher's content type, because it could make a browser run the payload.
        var response = ConsoleResponse(type: "application/octet-stream", "")
        response.bytes = Array(buffer: message.payload)
        response.headers = [("Content-Disposition", "attachment; filename=\"message\"")]
        return response
    }

    static func noMessage(_ topic: String) -> ConsoleProblem {
        ConsoleProblem(.notFound, "There is no retained message on '\(topic)'.")
    }
}
