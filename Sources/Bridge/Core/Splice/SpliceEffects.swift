package import NIOCore
package import Protocol
import Support

/// Numbers of messages whose forwarding has finished.
package struct SpliceCounts: Equatable, Sendable {
    package var sent: Int = 0
    package var received: Int = 0
    package var rejected: Int = 0
    /// How many of the rejected messages the shell has yet to move to the dead-letter queue.
    package var deadLetters: Int = 0
}

/// An event that the shell logs or records.
package enum SpliceNotice: Equatable, Sendable {
    /// The remote broker has granted all subscriptions.
    case subscribed
    case unsubscribed([String])
    /// A subscription failed for this reason. The splice retries it later.
    case subscriptionFailed(String)
    /// Why packets are being withheld from the remote broker; nil if none are any more.
    case withholding(String?)
    /// A message was rejected. This is reported at most once a minute. The topic is escaped, and the size is that of
    /// the packet.
    case rejected(topic: String, size: Int, reason: String)
    /// A queued message is rejected. Once it is in the dead-letter queue, the local broker gets this acknowledgement.
    case deadLetter(Ack, reason: String)
    /// The shell must fetch the in-flight messages with these packet identifiers and pass them to `onRetry`.
    case retry([UInt16])
    /// Why the remote broker accepts no queued messages; nil once it accepts them again.
    case stalled(String?)
    /// A message on this topic has returned through other bridges. Reported at most once a minute.
    case loop(topic: String, until: NIODeadline)
    /// The remote broker supports only this QoS, which is lower than a rule's.
    case lowerQoS(QoS)
    /// The remote broker's stored retained messages follow. The splice marks each with a topic alias, which tells the
    /// local broker to compare it with its own retained message.
    case retainedRequested
    case retainedReceived
    /// This many more retained QoS 0 messages are confirmed to have reached the remote broker.
    case retainedConfirmed(Int)
    /// The local broker's response to a packet that the shell wrote.
    case localPacket(Packet)
}

/// Collects the results of a splice's parts for the shell.
struct SpliceEffects {
    let version: ProtocolVersion
    var memory: SpliceMemory
    /// The time of the current event.
    var now: NIODeadline
    var local: ByteBuffer = ByteBuffer()
    var remote: RemoteOutput = RemoteOutput()
    var counts: SpliceCounts = SpliceCounts()
    var notices: [SpliceNotice] = []
    var ending: SpliceEnding?
    /// The remote broker has reported an exceeded limit during the current event.
    var throttling: ReasonCode?

    mutating func beginEvent(at now: NIODeadline) {
        self.now = now
        self.local.reclaimReadBytes()
        self.remote.buffer.reclaimReadBytes()
    }

    /// Ends the splice. If it has already ended, the first reason is kept.
    mutating func end(_ reason: SpliceEnding) {
        if self.ending == nil { self.ending = reason }
    }

    mutating func sendLocal(_ kind: AckKind, _ packetID: UInt16, _ reason: ReasonCode = .success) {
        ShortPackets.write(kind, packetID: packetID, reason: reason, version: .v5, into: &self.local)
    }

    /// Sends an acknowledgement to the remote broker. It always reports success, because Azure disconnects a client
    /// that reports an error.
    mutating func sendRemote(_ kind: AckKind, _ packetID: UInt16) {
        ShortPackets.write(kind, packetID: packetID, version: self.version, into: &self.remote.buffer)
    }

    /// Changes the `RefusalSearch`, and adds a `withholding` notice if its description of the withheld packets has
    /// changed.
    mutating func updateRefusals<Value>(_ body: (inout RefusalSearch) -> Value) -> Value {
        let before: String? = self.memory.refusals.problem
        let value: Value = body(&self.memory.refusals)
        let after: String? = self.memory.refusals.problem
        if after != before { self.notices.append(.withholding(after)) }
        return value
    }

    mutating func reject(topic: RawSpan, size: Int, reason: @autoclosure () -> String) {
        self.counts.rejected += 1
        guard self.now >= self.memory.nextRejectionNotice else { return }
        self.memory.nextRejectionNotice = self.now + .minutes(1)
        self.notices.append(.rejected(topic: Self.name(topic), size: size, reason: reason()))
    }

    mutating func addDeadLetter(_ ack: Ack, reason: String) {
        self.counts.deadLetters += 1
        self.notices.append(.deadLetter(ack, reason: reason))
    }

    mutating func discardLooping(topic: RawSpan) {
        self.counts.rejected += 1
        guard self.now >= self.memory.nextLoopNotice else { return }
        self.memory.nextLoopNotice = self.now + .minutes(1)
        self.notices.append(.loop(topic: Self.name(topic), until: self.now + LoopDetector.memory))
    }

    mutating func setStall(_ problem: String?) {
        if exchange(&self.memory.stall, with: problem) != problem { self.notices.append(.stalled(problem)) }
    }

    private static func name(_ topic: RawSpan) -> String {
        // String cannot decode a span directly.
        topic.withUnsafeBytes { String(decoding: $0, as: UTF8.self) }.logged
    }
}
