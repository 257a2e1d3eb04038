import NIOCore

/// A request to relay a link. A node sends it to a member that it can reach, and names one that it cannot.
///
/// The relay connects to that member directly and never asks a third node, so a link has at most one relay.
package struct RelayRequest: Hashable, Sendable {
    package var origin: String
    package var originEpoch: UInt64
    package var target: String
    package var targetEpoch: UInt64

    package init(origin: String, originEpoch: UInt64, target: String, targetEpoch: UInt64) {
        self.origin = origin
        self.originEpoch = originEpoch
        self.target = target
        self.targetEpoch = targetEpoch
    }
}

package enum RelayResponse: UInt8, Hashable, Sendable {
    /// The relay has reached the target, and forwards all further bytes.
    case accepted = 0
    /// The relay does not know the initiator, or knows it with another boot epoch.
    case unknownMember = 1
    /// The relay has no direct link to the target.
    case noLink = 2
    /// The relay has reached its limit of relayed links.
    case tooMany = 3
    /// The relay is stopping.
    case stopping = 4
}

extension LinkFrame {
    static func encode(_ call: RelayRequest, into body: inout ByteBuffer) {
        body.writeInteger(LinkProtocol.magic)
        body.writeInteger(call.originEpoch)
        body.writeInteger(call.targetEpoch)
        self.encode(name: call.origin, into: &body)
        self.encode(name: call.target, into: &body)
    }
}

extension LinkFrameDecoder {
    static func relay(_ reader: inout BodyReader) throws(LinkError) -> RelayRequest {
        guard try reader.integer(as: UInt32.self) == LinkProtocol.magic else {
            throw LinkError(.notALink, "wrong magic number")
        }
        let originEpoch = try reader.integer(as: UInt64.self)
        let targetEpoch = try reader.integer(as: UInt64.self)
        let call = RelayRequest(
            origin: try reader.name(),
            originEpoch: originEpoch,
            target: try reader.name(),
            targetEpoch: targetEpoch
        )
        // Ignore what a later version may add, as in a hello.
        _ = reader.rest()
        return call
    }

    static func relayResponse(_ reader: inout BodyReader) throws(LinkError) -> RelayResponse {
        guard let decision = RelayResponse(rawValue: try reader.integer()) else {
            throw LinkError(.refused, "unknown reason code")
        }
        _ = reader.rest()
        return decision
    }
}
