package import NIOCore

/// The body of a membership frame.
package enum MembershipMessage: Hashable, Sendable {
    /// A `MemberRegister`, or its latest changes, as JSON.
    case register(ByteBuffer)
    /// The sender lacks the filters of a member that it cannot reach.
    case routesRequest
    /// A part of the response: filters of persistent sessions on other nodes than the sender.
    case routes([TableChange])
    /// The end of the response, with the members that may have such sessions.
    case routesEnd([NodeID])

    func encode(into body: inout ByteBuffer) {
        switch self {
        case .register(let json):
            body.writeInteger(0 as UInt8)
            body.writeLinkInteger(UInt64(json.readableBytes))
            body.writeImmutableBuffer(json)
        case .routesRequest:
            body.writeInteger(1 as UInt8)
        case .routes(let routes):
            body.writeInteger(2 as UInt8)
            LinkFrame.encode(routes, into: &body)
        case .routesEnd(let members):
            body.writeInteger(3 as UInt8)
            body.writeLinkInteger(UInt64(members.count))
            for member in members {
                body.writeInteger(UInt8(member.name.utf8.count))
                body.writeString(member.name)
                body.writeLinkInteger(member.epoch)
            }
        }
    }

    init(_ reader: inout BodyReader) throws(LinkError) {
        switch try reader.integer(as: UInt8.self) {
        case 0:
            let length = try reader.count(bytesEach: 1)
            self = .register(ByteBuffer(bytes: try reader.bytes(length)))
        case 1: self = .routesRequest
        case 2: self = .routes(try LinkFrameDecoder.changes(&reader))
        case 3:
            let count = try reader.count(bytesEach: 3)
            guard count <= OutboxReport.absentMax else { throw LinkError(.malformed, "too many members") }
            var members: [NodeID] = []
            for _ in 0..<count { members.append(NodeID(name: try reader.name(), epoch: try reader.linkInteger())) }
            self = .routesEnd(members)
        default: throw LinkError(.malformed, "unknown kind of membership frame")
        }
    }
}
