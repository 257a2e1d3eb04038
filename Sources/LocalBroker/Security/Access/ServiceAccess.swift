import NIOCore

/// One client's `TopicService` and its cached decisions about messages. Owned by the connection's event loop.
final class ServiceAccess {
    /// The maximum number of cached decisions. It is large because gateways publish to hundreds of topics, and every
    /// cache miss costs a network round trip.
    static let responsesMax: Int = 1024

    struct Response {
        var isAllowed: Bool
        var until: NIODeadline
    }

    let topics: any TopicService
    private var responses: [TopicCheck: Response] = [:]

    init(_ topics: any TopicService) {
        self.topics = topics
    }

    func response(to check: TopicCheck, now: NIODeadline) -> Response? {
        guard let response: Response = self.responses[check], now < response.until else { return nil }
        return response
    }

    func remember(_ responses: [TopicCheck: Bool], until: NIODeadline) {
        guard self.topics.cacheSeconds > 0 else { return }
        for (check, isAllowed) in responses
        where check.kind != TopicCheck.subscribe && check.topic.count <= TopicCheck.rememberedBytesMax {
            // Evict a random entry. If the oldest were evicted, a client that cycles through more topics than fit would
            // miss the cache every time.
            if self.responses.count >= Self.responsesMax, self.responses[check] == nil,
                let evicted: TopicCheck = self.responses.keys.randomElement()
            {
                self.responses[evicted] = nil
            }
            self.responses[check] = Response(isAllowed: isAllowed, until: until)
        }
    }
}

@available(*, unavailable)
extension ServiceAccess: Sendable {}
