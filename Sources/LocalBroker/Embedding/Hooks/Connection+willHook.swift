import NIOCore
import Protocol

/// Checks a will when its client connects: first with the authorizer, then with the publish hook.
extension Connection {
    /// - Parameters:
    ///   - question: the request for the authorizer.
    ///   - then: gets the result. It is not called if the client has been refused.
    func judge(
        _ will: Will,
        _ question: TopicQuestion,
        _ access: ClientAccess,
        then: @escaping (Connection, [TopicQuestion: Bool], _ isComplete: Bool) -> Void
    ) {
        let ruling = question.topic.withUnsafeBytes {
            access.ruling(topic: $0, qos: will.qos, retain: will.retain, now: self.shard.now)
        }
        guard ruling == .unknown else { return self.askHook(about: will, question, access, then) }
        self.askAuthorizer([question], access) { connection, answers, isComplete in
            // A held result does not expire, and would apply to the client's first message whenever that arrives.
            access.releaseHeld()
            if !isComplete, connection.isOpen {
                // Many clients do not retry after "not authorized".
                return connection.refuse(.serverBusy, "client refused: authorization of its will timed out")
            }
            guard answers[question] == true, connection.isOpen else { return then(connection, answers, isComplete) }
            connection.askHook(about: will, question, access, then)
        }
    }

    private func askHook(
        about will: Will,
        _ question: TopicQuestion,
        _ access: ClientAccess,
        _ then: @escaping (Connection, [TopicQuestion: Bool], Bool) -> Void
    ) {
        guard let hooks = self.hooks(of: access), let hook = hooks.publish,
            question.topic.withUnsafeBytes({ hook.topics.contains($0) })
        else { return then(self, [question: true], true) }
        let client = self.clientInfo()
        let message = Message(will)
        let finish = { (connection: Connection, outcome: HookSeries<JudgedWill>.Outcome) in
            guard connection.isOpen else { return }
            if let isAllowed = connection.settle(outcome) { then(connection, [question: isAllowed], true) }
        }
        switch hook.form {
        case .immediate(let body):
            do {
                var message = message
                let verdict = try body(&message, client)
                finish(self, .success(JudgedWill(verdict: verdict, message: message)))
            } catch {
                finish(self, .failure(HookFailure(reason: "\(error)")))
            }
        case .waiting(let body):
            self.ask(hooks, count: 1) { _ in
                var message = message
                let verdict = try await body(&message, client)
                return JudgedWill(verdict: verdict, message: message)
            } then: { connection, outcomes in
                for outcome in outcomes { finish(connection, outcome) }
            }
        }
    }

    /// Returns whether the client may connect; nil if it has been refused.
    private func settle(_ outcome: HookSeries<JudgedWill>.Outcome) -> Bool? {
        switch outcome {
        case .failure(let failure):
            self.noteHookFailure("wills", failure.reason)
            self.refuse(.implementationSpecificError, "client refused: its will could not be validated")
            return nil
        case .success(let judged):
            switch judged.verdict {
            case .accept: return self.accept(judged.message)
            case .drop:
                self.will = nil
                return true
            case .refuse(let reason), .disconnect(let reason):
                // If the will reports a bridge's connection state, the bridge may connect without it.
                if self.will?.isConnectionState == true { return false }
                self.refuse(Self.reason(reason, in: .connAck), "client refused: a hook rejected its will")
                return nil
            }
        }
    }

    private func accept(_ message: Message) -> Bool? {
        guard self.will != nil else { return true }
        let isValid = TopicName.isValid(message.topic) && self.shard.isWithinLimits(topic: message.topic.utf8)
        // This throws if the hook has set an invalid property.
        guard isValid, let will = try? StoredWill(Will(message)),
            !will.withMessage(
                expiry: 0,
                { $0.isClosed(to: ClientID(text: self.clientID), isSparkplugAware: self.delivery.isSparkplugAware) }
            )
        else {
            self.noteHookFailure("wills", "it produced an invalid topic or property")
            self.refuse(.topicNameInvalid, "client refused: a hook produced an invalid will")
            return nil
        }
        self.will = will
        return true
    }
}

/// A will with the publish hook's decision.
private struct JudgedWill: Sendable {
    var verdict: PublishVerdict
    var message: Message
}

extension Message {
    fileprivate init(_ will: Will) {
        self.init(will.topic, ByteBuffer(bytes: will.payload), qos: will.qos, retain: will.retain)
        self.properties = will.properties
    }
}

extension Will {
    fileprivate init(_ message: Message) {
        self.init(
            topic: message.topic,
            payload: Array(message.payload.readableBytesView),
            qos: message.qos,
            retain: message.retain,
            properties: message.properties
        )
    }
}
