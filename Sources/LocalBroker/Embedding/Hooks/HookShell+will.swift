import NIOCore
import Protocol

/// Passes a will to the publish hook when its client connects.
extension HookShell {
    /// - Parameter then: gets whether the will is allowed. It is not called if the client has been refused.
    func runHook(about will: Will, then: @escaping (Bool) -> Void) {
        guard let hook = self.hooks.publish, Array(will.topic.utf8).withUnsafeBytes({ hook.topics.contains($0) }) else {
            return then(true)
        }
        let client = self.connection.clientInfo()
        let message = Message(will)
        let finish = { (outcome: HookSeries<CheckedWill>.Outcome) in
            if self.connection.isOpen, let isAllowed = self.settle(outcome) { then(isAllowed) }
        }
        switch hook.form {
        case .immediate(let body):
            do {
                var message = message
                let verdict = try body(&message, client)
                finish(.success(CheckedWill(verdict: verdict, message: message)))
            } catch {
                finish(.failure(HookFailure(reason: "\(error)")))
            }
        case .waiting(let body):
            self.callHook(count: 1) { _ in
                var message = message
                let verdict = try await body(&message, client)
                return CheckedWill(verdict: verdict, message: message)
            } then: { outcomes in
                for outcome in outcomes { finish(outcome) }
            }
        }
    }

    /// Applies the hook's verdict. Returns whether the will passes the check, as a dropped will does; nil if the client
    /// has been refused.
    private func settle(_ outcome: HookSeries<CheckedWill>.Outcome) -> Bool? {
        switch outcome {
        case .failure(let failure):
            self.noteHookFailure("wills", failure.reason)
            self.connection.refuse(.implementationSpecificError, "client refused: its will could not be validated")
            return nil
        case .success(let checked):
            switch checked.verdict {
            case .accept: return self.accept(checked.message)
            case .drop:
                self.connection.will = nil
                return true
            case .refuse(let reason), .disconnect(let reason):
                // If the will reports a bridge's connection state, the bridge may connect without it.
                if self.connection.will?.isConnectionState == true { return false }
                self.connection.refuse(Self.reason(reason, in: .connAck), "client refused: a hook rejected its will")
                return nil
            }
        }
    }

    private func accept(_ message: Message) -> Bool? {
        guard self.connection.will != nil else { return true }
        let isValid = TopicName.isValid(message.topic) && self.shard.isWithinLimits(topic: message.topic.utf8)
        // This throws if the hook has set an invalid property.
        guard isValid, let will = try? StoredWill(Will(message)),
            !will.withMessage(
                expiry: 0,
                {
                    $0.isClosed(
                        to: ClientID(text: self.connection.clientID),
                        isSparkplugAware: self.connection.delivery.isSparkplugAware
                    )
                }
            )
        else {
            self.noteHookFailure("wills", "it produced an invalid topic or property")
            self.connection.refuse(.topicNameInvalid, "client refused: a hook produced an invalid will")
            return nil
        }
        self.connection.will = will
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
