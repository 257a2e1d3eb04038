internal import NIOCore

/// An action that the core requests. The shell carries it out and makes no decisions.
enum Directive: Equatable, Sendable {
    case send([UInt8], to: NodeAddress)
    /// Open a stream, write the bytes, read one message and close the stream. The outcome goes to `GossipCore.onStream`
    /// with this `StreamID`.
    case open(StreamID, to: NodeAddress, [UInt8], timeout: TimeAmount)
    /// Look a seed up; the outcome goes to `GossipCore.onResolved`.
    case resolve(seed: Int)
    case event(MembershipEvent)
    case notice(Notice)
    case serf(SerfDirective)
    /// The other members have been told of the leave, or the leave has timed out.
    case leaveFinished
}

/// Identifies a stream that the core asked for.
struct StreamID: Hashable, Sendable {
    let number: UInt64
}

/// An event for the log. The core has no logger.
enum Notice: Equatable, Sendable {
    /// One attempt to reach a seed has failed.
    case seedFailed(seed: Int, reason: String)
    /// A seed keeps failing to respond. `isPersistent` is false while the seed may still be starting.
    case seedUnresponsive(seed: Int, attempts: Int, reason: String, isAlone: Bool, isPersistent: Bool)
    case seedResponded(seed: Int)
    case seedMisaddressed(MisaddressedSeed)
    case respondsOnlyToStreams(name: String, address: String)
    case incompatible(from: String)
    case addressRefused(name: String, address: String)
    case memberLimit(Int)
    case selfAccused(by: String, incarnation: UInt32)
    case starved(milliseconds: Int64)
}

/// Why a stream ended without a message.
enum StreamFailure: Error, Equatable, Sendable {
    case unreachable(String)
    case refused(String)
}

/// Counters for logs, metrics and tests.
package struct GossipStatistics: Sendable, Equatable {
    package var packetsSent = 0
    package var packetsReceived = 0
    package var bytesSent = 0
    package var bytesReceived = 0
    /// Packets and streams, or parts of packets, that were not understood.
    package var malformed = 0
    /// Packets, streams and members that were dropped because their address is public and this node has no cluster key.
    package var publicAddressesDropped = 0
    /// Packets and streams that arrived unencrypted although this node has keys.
    package var plaintextDropped = 0
    /// Packets and streams that no key of this node decrypts. If this node has no keys, every encrypted one counts.
    package var undecryptable = 0
    /// Packets and streams whose label differs from this node's; either side may also have none.
    package var wronglyLabelled = 0
    /// Packets and streams over a size limit.
    package var oversized = 0
    /// Encrypted packets that were received before.
    package var replayed = 0
    /// Requests that got no response, so that forged requests cannot flood a third party. A request is counted if its
    /// response would be larger than its packet, if that packet already had a response, if the target of an indirect
    /// ping is not a member, or if a rate limit was reached.
    package var unanswered = 0
    /// Acks and nacks that match no pending ping.
    package var unsolicited = 0
    /// Well-formed messages that were not accepted: for another node, with an impossible incarnation, or over a limit.
    package var ignored = 0
    package var probes = 0
    package var probesFailed = 0
    package var refutations = 0
    package var exchanges = 0
    package var exchangesFailed = 0
    package var streamsAccepted = 0
    /// Streams that were refused because too many were open, from one address or in total.
    package var streamsRefused = 0
    /// How often this process stalled for long enough to postpone its probes and suspicions.
    package var starvations = 0
    /// Lifeguard's local health; 0 is healthy.
    package var healthScore = 0

    package init() {}
}
