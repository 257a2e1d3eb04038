import NIOCore
package import Protocol
import Support

/// Numbers of messages whose forwarding has finished.
package struct SpliceCounts: Equatable, Sendable {
    package var sent: Int = 0
    package var received: Int = 0
    package var rejected: Int = 0
}

/// An event that the shell logs or records.
package enum SpliceNotice: Equatable, Sendable {
    /// The remote broker has granted all subscriptions.
    case subscribed
    case unsubscribed([String])
    /// The splice subscribes again later.
    case subscriptionFailed(String)
    /// Why packets are being withheld from the remote broker; nil if none are any more.
    case withholding(String?)
    /// Reported at most once a minute. The topic is escaped, and the size is that of the packet.
    case rejected(topic: String, size: Int, reason: String)
    /// The local broker's answer to a packet that the shell wrote.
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

    mutating func beginEvent(at now: NIODeadline) {
        self.now = now
        self.local.reclaimReadBytes()
        self.remote.buffer.reclaimReadBytes()
    }

    /// Only the first reason counts.
    mutating func end(_ reason: SpliceEnding) {
        if self.ending == nil { self.ending = reason }
    }

    mutating func sendLocal(_ kind: AckKind, _ packetID: UInt16, _ reason: ReasonCode = .success) {
        ShortPackets.write(kind, packetID: packetID, reason: reason, version: .v5, into: &self.local)
    }

    /// Always reports success, because Azure disconnects a client that reports an error.
    mutating func sendRemote(_ kind: AckKind, _ packetID: UInt16) {
        ShortPackets.write(kind, packetID: packetID, version: self.version, into: &self.remote.buffer)
    }

    /// Reports any change in what is withheld.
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
        // String cannot decode a span directly.
        let name: String = topic.withUnsafeBytes { String(decoding: $0, as: UTF8.self) }
        self.notices.append(.rejected(topic: name.logged, size: size, reason: reason()))
    }
}
