import NIOCore
import Protocol

/// Checks a will when its client connects: first with the authorizer, then with the publish hook.
extension Connection {
    /// - Parameters:
    ///   - request: the request for the authorizer.
    ///   - then: gets the result. It is not called if the client has been refused.
    func evaluate(
        _ will: Will,
        _ request: TopicCheck,
        _ access: ClientAccess,
        then: @escaping (Connection, [TopicCheck: Bool], _ isComplete: Bool) -> Void
    ) {
        let ruling = request.topic.withUnsafeBytes {
            access.ruleDecision(topic: $0, qos: will.qos, retain: will.retain, now: self.shard.now)
        }
        guard ruling == .unknown else { return self.runHook(about: will, request, access, then) }
        self.queryAuthorizer([request], access) { connection, responses, isComplete in
            // Release the decision, because a held decision never expires and would apply to the client's first
            // message.
            access.releaseHeld()
            if !isComplete, connection.isOpen {
                // Report "server busy", because many clients do not retry after "not authorized".
                return connection.refuse(.serverBusy, "client refused: authorization of its will timed out")
            }
            guard responses[request] == true, connection.isOpen else { return then(connection, responses, isComplete) }
            connection.runHook(about: will, request, access, then)
        }
    }

    private func runHook(
        about will: Will,
        _ request: TopicCheck,
        _ access: ClientAccess,
        _ then: @escaping (Connection, [TopicCheck: Bool], Bool) -> Void
    ) {
        guard let hooks = self.hooks(of: access), let hook = hooks.publish,
            request.topic.withUnsafeBytes({ hook.topics.contains($0) })
        else { return then(self, [request: true], true) }
        let client = self.clientInfo()
        let message = Message(will)
        let finish = { (connection: Connection, outcome: HookSeries<CheckedWill>.Outcome) in
            guard connection.isOpen else { return }
            if let isAllowed = connection.settle(outcome) { then(connection, [request: isAllowed], true) }
        }
        switch hook.form {
        case .immediate(let body):
            do {
                var message = message
                let verdict = try body(&message, client)
                finish(self, .success(CheckedWill(verdict: verdict, message: message)))
            } catch {
                finish(self, .failure(HookFailure(reason: "\(error)")))
            }
        case .waiting(let body):
            self.callHook(hooks, count: 1) { _ in
                var message = message
                let verdict = try await body(&message, client)
                return CheckedWill(verdict: verdict, message: message)
            } then: { connection, outcomes in
                for outcome in outcomes { finish(connection, outcome) }
            }
        }
    }

    /// Applies the hook's verdict. Returns whether the will passes the check, as a dropped will does; nil if the client
    /// has been refused.
    private func settle(_ outcome: HookSeries<CheckedWill>.Outcome) -> Bool? {
        switch outcome {
        case .failure(let failure):
            self.noteHookFailure("wills", failure.reason)
            self.refuse(.implementationSpecificError, "client refused: its will could not be validated")
            return nil
        case .success(let checked):
            switch checked.verdict {
            case .accept: return self.accept(checked.message)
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
private struct CheckedWill: Sendable {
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
