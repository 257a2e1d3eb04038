import DunlinClusterCore
import NIOCore

/// Sends administrative requests and consistency checks to peers, collects the responses, and responds to theirs.
///
/// Owned by the link loop.
final class PeerRequests: LinkRequestHandler {
    /// How long to wait for a peer that missed the last request, so that one faulty node does not slow down every
    /// request.
    private static let patienceWithSilent = TimeAmount.milliseconds(50)
    /// How many requests from one peer are handled at a time.
    private static let questionsMax: Int = 16

    unowned let hub: LinkHub
    let failover: FailoverCoordinator
    /// Responds to other nodes' requests; nil if this node does not.
    var answerer: (@Sendable (ByteBuffer) async -> ByteBuffer)?
    /// Called with a peer's name when the link to it opens.
    var linkObservers: [@Sendable (String) -> Void] = []
    /// Pending consistency checks, by number.
    var gatherings: [UInt64: CheckGathering] = [:]
    var lastCheck: UInt64 = 0
    /// Pending requests, by number.
    private(set) var questions: [UInt64: PeerQuestion] = [:]
    /// The pending requests that wait for their full timeout.
    private var patientQuestions: Set<UInt64> = []
    private var lastQuestion: UInt64 = 0
    /// Peers that did not respond to the last request.
    private var silentPeers: Set<String> = []

    init(hub: LinkHub, failover: FailoverCoordinator) {
        self.hub = hub
        self.failover = failover
    }

    /// - Parameter names: the nodes to ask; nil for all members.
    /// - Parameter isPatient: whether the full timeout also applies to peers that missed the last request.
    func ask(
        _ question: ByteBuffer,
        of names: Set<String>?,
        within timeout: TimeAmount,
        isPatient: Bool = false
    ) -> EventLoopFuture<[PeerAnswer]> {
        self.lastQuestion += 1
        let number = self.lastQuestion
        let promise = self.hub.loop.makePromise(of: [PeerAnswer].self)
        let asked = PeerQuestion(promise: promise)
        guard !self.hub.isStopping else {
            asked.finish()
            return promise.futureResult
        }
        self.questions[number] = asked
        if isPatient { self.patientQuestions.insert(number) }
        // If a link fails meanwhile, its peer counts as unresponsive.
        for peer in self.hub.peers.values where names?.contains(peer.name) ?? !self.failover.isPromotedReplica(peer.name) {
            guard peer.outgoing.phase == .up else {
                asked.onNotAsked(peer.name, .unlinked)
                continue
            }
            asked.onAsked(peer.name)
            peer.outgoing.send(.question(number: number, question))
        }
        self.finishIfAnswered(number)
        self.hub.loop.assumeIsolated().scheduleTask(in: min(timeout, Self.patienceWithSilent)) { [weak self] in
            guard !isPatient, let self, let asked = self.questions[number] else { return }
            if asked.silent.allSatisfy(self.silentPeers.contains) { self.finish(number) }
        }
        self.hub.loop.assumeIsolated().scheduleTask(in: timeout) { [weak self] in self?.finish(number) }
        return promise.futureResult
    }

    func onLinkUp(_ name: String) {
        // These were sent on an earlier link, so their responses cannot arrive.
        for number in self.patientQuestions where self.questions[number]?.silent.contains(name) == true {
            self.finish(number)
        }
        for observer in self.linkObservers { observer(name) }
    }

    func onStopping() {
        // The handler refers to this node, so break the reference cycle.
        self.answerer = nil
        self.linkObservers = []
        for number in Array(self.questions.keys) { self.finish(number) }
        self.finishChecks()
    }

    private func finishIfAnswered(_ number: UInt64) {
        if self.questions[number]?.silent.isEmpty == true { self.finish(number) }
    }

    private func finish(_ number: UInt64) {
        guard let question = self.questions.removeValue(forKey: number) else { return }
        guard self.patientQuestions.remove(number) == nil else { return question.finish() }
        // Names of peers that are gone are not kept.
        self.silentPeers = self.silentPeers.union(question.silent).filter { self.hub.peers[$0] != nil }
        question.finish()
    }

    /// A part of a peer's response has arrived. It is ignored if the request has ended.
    func onAnswer(_ part: ByteBuffer, isLast: Bool, to number: UInt64, from name: String) throws(LinkError) {
        self.silentPeers.remove(name)
        try self.questions[number]?.onPart(part, isLast: isLast, from: name)
        self.finishIfAnswered(number)
    }

    /// Responds in parts, which other frames may separate. Requests beyond `questionsMax` get no response.
    func onQuestion(_ question: ByteBuffer, _ number: UInt64, on link: IncomingLink) {
        guard let answerer = self.answerer, link.openQuestions < Self.questionsMax else { return }
        link.openQuestions += 1
        let bound = NIOLoopBound(link, eventLoop: self.hub.loop)
        let loop = self.hub.loop
        Task {
            let answer = await answerer(question)
            loop.execute { bound.value.send(answer: answer, to: number) }
        }
    }
}

@available(*, unavailable)
extension PeerRequests: Sendable {}

extension IncomingLink {
    fileprivate func send(answer: ByteBuffer, to number: UInt64) {
        self.openQuestions -= 1
        var rest = answer
        while rest.readableBytes > 0 {
            let part = rest.readSlice(length: min(rest.readableBytes, PeerQuestion.partBytesMax)) ?? ByteBuffer()
            self.send(.answer(number: number, isLast: rest.readableBytes == 0, part))
        }
    }
}
