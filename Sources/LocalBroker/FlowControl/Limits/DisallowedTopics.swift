import Logging
import NIOCore
import Protocol
import Support
import Synchronization

/// Logs topics with a control character or a noncharacter, and refuses them if topics are strict.
///
/// MQTT lets a subscriber treat such a topic as a malformed packet. The subscriber then disconnects, and gets the same
/// retained or queued message again each time it reconnects.
///
/// Topics are checked where they enter the cluster. Messages from peers and from storage have been acknowledged, so
/// they are never refused.
final class DisallowedTopics: Sendable {
    /// The predicate of a refusal message, to follow a subject such as "the topic".
    static let refusalText: String = "has a control character or a noncharacter (setting: --strict-topics)"

    let isStrict: Atomic<Bool>
    private let logger: Logger
    private let lines: Mutex<WindowedRateLimit> = Mutex(WindowedRateLimit(in: .seconds(10)))

    init(isStrict: Bool, logger: Logger) {
        self.isStrict = Atomic(isStrict)
        self.logger = logger
    }

    /// Returns whether to accept a message whose topic has a disallowed character. Logs the topic, within a rate limit.
    func admits(_ message: MessageView, from publisher: @autoclosure () -> Logger.Metadata) -> Bool {
        if self.isSilentDeletion(message) { return true }
        let isStrict = self.isStrict.load(ordering: .relaxed)
        guard let omitted = self.lines.withLock({ $0.takeLine(.now()) }) else { return !isStrict }
        var metadata = publisher()
        metadata["topic"] = "\(String(decoding: message.topic, as: UTF8.self).logged)"
        if omitted > 0 { metadata["times"] = "\(omitted + 1)" }
        let text =
            isStrict
            ? "topic refused: it \(Self.refusalText)"
            : "topic has a control character or a noncharacter; some subscribers will disconnect (setting: --strict-topics)"
        self.logger.warning("\(text)", metadata: metadata)
        return !isStrict
    }

    /// Whether a message deletes a retained message that strict topics would refuse.
    ///
    /// Such a deletion is allowed, but is delivered to no subscriber. It has the same disallowed topic, so in a
    /// persistent session's queue it could disconnect the client at every reconnect.
    @inline(__always)
    func isSilentDeletion(_ message: MessageView) -> Bool {
        message.payload.isEmpty && message.retain && self.isStrict.load(ordering: .relaxed)
            && TopicName.hasDisallowedCharacter(message.topic)
    }
}
