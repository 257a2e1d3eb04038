import NIOCore
import Protocol

/// Changes the wall clocks, and checks that this neither shortens nor extends the expiry of a message.
extension ClusterSimulation {
    private static let expirySeconds: UInt32 = 3_600
    /// Allows for a message's transit time, and for the error of the nodes' clock estimates while links are slow.
    private static let toleranceSeconds: Int64 = 30

    func planClocks(milliseconds: Double) {
        guard !self.hasAccurateClocks else { return }
        for _ in 0..<Int.random(in: 0...2, using: &self.generator) {
            self.plan(in: 0...milliseconds) { [unowned self] in
                let node = self.pick(self.nodes)
                node.clock.set(using: &self.generator)
                self.log("the clock of \(node.name) is set to \(node.clock.milliseconds)")
            }
        }
    }

    /// Returns an expiry interval for every second message, long enough to outlast the run. Messages in the `pair`
    /// profile get none, because it simulates weeks.
    func expiry(ofMessage number: Int) -> UInt32? {
        number.isMultiple(of: 2) && self.pair == nil ? Self.expirySeconds : nil
    }

    func checkExpiry(of publish: Publish, for client: VirtualClient) {
        // Wills do not expire.
        guard !publish.topic.hasPrefix(Self.willTopic), client.version == .v5 else { return }
        let payload = String(buffer: publish.payload)
        guard let number = Int(payload), self.ledger.messages.indices.contains(number) else { return }
        guard let expiry = self.expiry(ofMessage: number) else { return }
        guard let left = publish.properties.messageExpiryInterval else {
            return self.reportViolation("\(client.name) receives \(payload) as a message that does not expire")
        }
        let age = Int64((self.time.now - self.ledger.messages[number].sentAt) / 1_000_000_000)
        guard abs(Int64(expiry) - age - Int64(left)) > Self.toleranceSeconds else { return }
        self.reportViolation("\(client.name) receives \(payload), \(age) s old, with \(left) s left of \(expiry)")
    }
}
