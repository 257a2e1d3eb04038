import DunlinClusterCore
package import NIOCore

/// The outcome of a request to another node.
package struct PeerAnswer: Hashable, Sendable {
    package enum Outcome: Hashable, Sendable {
        case answer(ByteBuffer)
        /// It did not answer in time.
        case silent
        /// There is no link to it.
        case unlinked
    }

    package var name: String
    package var outcome: Outcome

    package init(name: String, outcome: Outcome) {
        self.name = name
        self.outcome = outcome
    }
}

/// One request to peers, and the responses so far.
///
/// Owned by the link loop.
final class PeerQuestion {
    /// The size limit of a response.
    static let answerBytesMax = 1024 * 1024
    /// How much of a response fits into one frame. An acceptor's frames are limited to 64 KiB.
    static let partBytesMax = 32 * 1024

    private var answers: [PeerAnswer] = []
    /// Peers whose responses are incomplete, and the parts received so far.
    private var waiting: [String: ByteBuffer] = [:]
    private let promise: EventLoopPromise<[PeerAnswer]>

    init(promise: EventLoopPromise<[PeerAnswer]>) {
        self.promise = promise
    }

    /// The peers that have not responded yet.
    var silent: some Collection<String> { self.waiting.keys }

    func onAsked(_ name: String) {
        self.waiting[name] = ByteBuffer()
    }

    func onNotAsked(_ name: String, _ outcome: PeerAnswer.Outcome) {
        self.answers.append(PeerAnswer(name: name, outcome: outcome))
    }

    func onPart(_ part: ByteBuffer, isLast: Bool, from name: String) throws(LinkError) {
        guard var answer = self.waiting[name] else { return }
        guard answer.readableBytes + part.readableBytes <= Self.answerBytesMax else {
            throw LinkError(.tooLarge, "response exceeds \(Self.answerBytesMax) bytes")
        }
        answer.writeImmutableBuffer(part)
        self.waiting[name] = isLast ? nil : answer
        if isLast { self.answers.append(PeerAnswer(name: name, outcome: .answer(answer))) }
    }

    func finish() {
        let silent = self.waiting.keys.map { PeerAnswer(name: $0, outcome: .silent) }
        self.waiting = [:]
        self.promise.succeed((self.answers + silent).sorted { $0.name < $1.name })
    }
}

@available(*, unavailable)
extension PeerQuestion: Sendable {}
