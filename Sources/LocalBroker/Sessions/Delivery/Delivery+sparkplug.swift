import Protocol

extension Delivery {
    /// Publishes a retained copy of a birth certificate. The original's acknowledgement also waits for the copy.
    @inline(never)
    func retainCertificate(of birth: MessageView, _ context: inout PublishContext) {
        let topic = Sparkplug.certificatePrefix + birth.topic
        guard topic.count <= UInt16.max else { return self.shard.note(.topic) }
        // The view is used only during the call.
        let awaits = topic.withUnsafeBytes {
            let certificate = MessageView(
                topic: $0,
                properties: birth.properties,
                payload: birth.payload,
                qos: birth.qos,
                retain: true,
                expiry: birth.expiry
            )
            return self.publish(certificate).awaits
        }
        if awaits.storage { context.awaits.storage = true }
        if awaits.peers { context.awaits.peers = true }
    }
}
