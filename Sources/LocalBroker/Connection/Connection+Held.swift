import Logging
import NIOCore
import Protocol

/// Acknowledgements that wait. They are sent in the order of their packets. [MQTT-4.6.0-2], [MQTT-4.6.0-3]
struct HeldAnswers {
    struct Answer {
        var kind: AckKind
        var packetID: UInt16
        var reason: ReasonCode
        var explanation: String?
        /// Nil if nothing must be stored for it.
        var promise: StoragePromise?
        var peers: PeerPromise?
        /// It also stands for so many more PUBACKs, with the next packet identifiers.
        var following: UInt16 = 0
        var awaitsEarlierMessages: Bool = false

        var outcome: StoragePromise.Outcome? {
            if self.peers?.hasFailed == true { return .failed }
            if self.awaitsEarlierMessages, self.promise?.isPartial == true { return .failed }
            return self.promise?.outcome
        }
    }

    /// As many messages may wait as there are packet identifiers.
    static let countMax = Int(UInt16.max)

    fileprivate var answers = CircularBuffer<Answer>(initialCapacity: 2)
    fileprivate var count = 0

    /// Adds a PUBACK to the last one, if both wait for this promise alone. Most clients count their identifiers up, so all
    /// messages of a read take one entry.
    @inline(__always)
    fileprivate mutating func extend(by packetID: UInt16, after promise: StoragePromise) -> Bool {
        guard self.count < Self.countMax, !self.answers.isEmpty else { return false }
        let isNext = self.answers.modify(self.answers.index(before: self.answers.endIndex)) { last in
            guard last.promise === promise, last.kind == .pubAck, last.reason == .success, last.peers == nil,
                Int(packetID) == Int(last.packetID) + Int(last.following) + 1
            else { return false }
            last.following += 1
            return true
        }
        if isNext { self.count += 1 }
        return isNext
    }
}

/// Acknowledgements that must wait for the storage or for peers.
extension Connection {
    static let storageFails = "storage is temporarily unavailable"

    /// Acknowledges a message as soon as it is safe: stored and with the peers, if it must be. All earlier
    /// acknowledgements go first.
    @inline(__always)
    func acknowledge(_ kind: AckKind, _ packetID: UInt16, after awaits: AnswerWait) {
        if awaits.storage || awaits.peers || self.held != nil {
            self.hold(kind, packetID, .success, nil, after: awaits)
        } else {
            self.acknowledge(kind, packetID, .success)
        }
    }

    /// Queues an acknowledgement.
    func hold(
        _ kind: AckKind,
        _ packetID: UInt16,
        _ reason: ReasonCode,
        _ explanation: String?,
        after awaits: AnswerWait
    ) {
        if kind == .pubAck, reason == .success, !awaits.peers, awaits.storage, let promise = self.shard.journal.promise,
            self.held?.extend(by: packetID, after: promise) == true
        {
            return
        }
        if self.isBridgeLink, kind != .pubAck, awaits.storage { self.shard.journal.skipsWriteDelay = true }
        if kind == .pubAck { self.observePace() }
        var held = self.held.take() ?? HeldAnswers()
        held.answers.append(
            HeldAnswers.Answer(
                kind: kind,
                packetID: packetID,
                reason: reason,
                explanation: explanation,
                promise: awaits.storage ? self.shard.awaitStorage(for: self) : nil,
                peers: awaits.peers ? self.shard.awaitPeers(for: self) : nil,
                awaitsEarlierMessages: awaits.earlierMessages
            )
        )
        held.count += 1
        let isTooMany = held.count > HeldAnswers.countMax
        self.held = held
        if isTooMany {
            self.log(.info, "disconnecting client: it reused packet identifiers that are still in flight")
            self.disconnect(.receiveMaximumExceeded)
        }
    }

    private func observePace() {
        guard self.shard.shared.configuration.adaptsToLoad else { return }
        let publishers: WaitingPublishers = self.shard.shared.waitingPublishers
        let now: NIODeadline = self.shard.now
        if self.pace.onArrival(beginsCycle: self.held == nil, isAnyReported: publishers.isAny(now: now), now: now) {
            publishers.report(isLocal: true, now: now)
        }
    }

    /// The connection ends before some QoS 2 messages were acknowledged. The session keeps their identifiers.
    func noteOpenReceipts(of session: Session) {
        var promises: [PeerPromise] = []
        for answer in self.held?.answers ?? [] where answer.kind == .pubRec {
            if let peers = answer.peers, peers.isOpen, promises.last !== peers { promises.append(peers) }
        }
        self.shard.noteOpenReceipts(of: session, promises)
    }

    /// Sends all acknowledgements up to the first that still has to wait.
    func releaseAnswers() {
        guard self.isOpen, var held = self.held.take() else { return }
        while var answer = held.answers.first {
            guard answer.peers?.isOpen != true else {
                self.held = held
                return
            }
            switch answer.outcome {
            case .open?:
                self.held = held
                return
            case .failed? where answer.kind == .pubRel || answer.kind == .pubComp:
                // These cannot report an error, so try to store again.
                held.answers[held.answers.startIndex].promise = self.shard.awaitStorage(for: self)
                self.held = held
                return
            case let outcome where outcome != .failed && answer.explanation == nil:
                for packetID in answer.packetID...answer.packetID + answer.following {
                    self.acknowledge(answer.kind, packetID, answer.reason)
                }
            case let outcome:
                for packetID in answer.packetID...answer.packetID + answer.following where self.isOpen {
                    answer.packetID = packetID
                    if outcome == .failed { self.refuseUnstored(answer) } else { self.send(answer) }
                }
            }
            held.count -= Int(answer.following) + 1
            if answer.kind == .pubAck {
                self.pace.onAcknowledged(count: Int(answer.following) + 1, now: self.shard.now)
            }
            held.answers.removeFirst()
            guard self.isOpen else { return }
        }
    }

    private func send(_ answer: HeldAnswers.Answer) {
        guard answer.explanation != nil else {
            return self.acknowledge(answer.kind, answer.packetID, answer.reason)
        }
        self.answer(
            .ack(
                Ack(
                    answer.kind,
                    packetID: answer.packetID,
                    reason: answer.reason,
                    properties: self.explained(answer.explanation)
                )
            )
        )
    }

    /// Tells an MQTT 5 client that its message could not be stored. A client of MQTT 3 gets no answer, and sends the
    /// message again when it comes back.
    private func refuseUnstored(_ answer: HeldAnswers.Answer) {
        guard self.version == .v5 else { return }
        // An error in PUBREC frees the identifier at once.
        if answer.kind == .pubRec, let session = self.session, session.state.received.remove(answer.packetID) {
            self.shard.forgetReceipt(answer.packetID, of: session)
        }
        var answer = answer
        if answer.reason == .success {
            answer.reason = .quotaExceeded
            answer.explanation = Self.storageFails
        }
        self.send(answer)
    }
}
