import DunlinClusterCore
import NIOCore

/// What nodes ask each other for people: who is connected there, how is it? The links carry questions and answers, and know
/// nothing of them.
extension LinkHub {
    /// How long a node is waited for that has not answered lately, so that one sick node does not make everything slow.
    private static let patienceWithSilent = TimeAmount.milliseconds(50)
    /// How many questions of one peer are answered at a time.
    static let questionsMax = 16

    /// - Parameter names: whom to ask; nil for all members.
    func ask(
        _ question: ByteBuffer,
        of names: Set<String>?,
        within timeout: TimeAmount
    ) -> EventLoopFuture<[PeerAnswer]> {
        self.lastQuestion += 1
        let number = self.lastQuestion
        let promise = self.loop.makePromise(of: [PeerAnswer].self)
        let asked = PeerQuestion(promise: promise)
        guard !self.isStopping else {
            asked.finish()
            return promise.futureResult
        }
        self.questions[number] = asked
        // If a link fails meanwhile, its peer counts as silent.
        for peer in self.peers.values where names?.contains(peer.name) ?? !self.failover.isStandIn(peer.name) {
            guard peer.outgoing.phase == .up, let version = peer.outgoing.feed?.version else {
                asked.onNotAsked(peer.name, .unlinked)
                continue
            }
            guard version >= LinkProtocol.questionsSince else {
                asked.onNotAsked(peer.name, .old)
                continue
            }
            asked.onAsked(peer.name)
            peer.outgoing.send(.question(number: number, question))
        }
        self.finishIfAnswered(number)
        self.loop.assumeIsolated().scheduleTask(in: min(timeout, Self.patienceWithSilent)) { [weak self] in
            guard let self, let asked = self.questions[number] else { return }
            if asked.silent.allSatisfy(self.silentPeers.contains) { self.finish(number) }
        }
        self.loop.assumeIsolated().scheduleTask(in: timeout) { [weak self] in self?.finish(number) }
        return promise.futureResult
    }

    /// Nobody will answer any more.
    func finishQuestions() {
        // What answers others refers to this node, which would never be freed.
        self.answerer = nil
        for number in Array(self.questions.keys) { self.finish(number) }
    }

    private func finishIfAnswered(_ number: UInt64) {
        if self.questions[number]?.silent.isEmpty == true { self.finish(number) }
    }

    private func finish(_ number: UInt64) {
        guard let question = self.questions.removeValue(forKey: number) else { return }
        // Names of peers that are gone are not kept.
        self.silentPeers = self.silentPeers.union(question.silent).filter { self.peers[$0] != nil }
        question.finish()
    }

    /// A part of a peer's answer has come. It is ignored if nobody waits any more.
    func onAnswer(_ part: ByteBuffer, isLast: Bool, to number: UInt64, from name: String) throws(LinkError) {
        self.silentPeers.remove(name)
        try self.questions[number]?.onPart(part, isLast: isLast, from: name)
        self.finishIfAnswered(number)
    }
}

extension IncomingLink {
    /// Answers in parts, between which other frames may come. A peer that asks too much at a time gets no answer.
    func onQuestion(_ question: ByteBuffer, _ number: UInt64) {
        guard let answerer = self.hub.answerer, self.openQuestions < LinkHub.questionsMax else { return }
        self.openQuestions += 1
        let bound = NIOLoopBound(self, eventLoop: self.hub.loop)
        let loop = self.hub.loop
        Task {
            let answer = await answerer(question)
            loop.execute { bound.value.send(answer: answer, to: number) }
        }
    }

    private func send(answer: ByteBuffer, to number: UInt64) {
        self.openQuestions -= 1
        var rest = answer
        while rest.readableBytes > 0 {
            let part = rest.readSlice(length: min(rest.readableBytes, PeerQuestion.partBytesMax)) ?? ByteBuffer()
            self.send(.answer(number: number, isLast: rest.readableBytes == 0, part))
        }
    }
}
