// The link protocol's codes as text, for logs and status output.

extension LinkError.Code {
    package var explanation: String {
        switch self {
        case .malformed: "malformed data"
        case .tooLarge: "size limit exceeded"
        case .unexpectedFrame: "unexpected frame"
        case .notALink: "not a cluster link"
        case .refused: "refused"
        case .version: "version mismatch"
        case .handshake: "handshake failed"
        case .sequence: "sequence error"
        case .compression: "compression error"
        case .unresponsive: "peer unresponsive"
        case .publicAddress: "address not allowed"
        case .tooManyHandshakes: "connection limit reached"
        case .closedByPeer: "closed by the peer"
        }
    }
}

extension LinkHelloResponse.Decision {
    package var explanation: String {
        switch self {
        case .accepted: "accepted"
        case .noCommonVersion: "the nodes have no link protocol version in common; upgrade one release at a time"
        case .unknownMember: "the acceptor does not know the initiator as a member yet"
        case .staleOrigin: "the acceptor knows a later boot epoch of the initiator"
        case .wrongTarget: "the acceptor has restarted or is a different node"
        case .wrongStream: "invalid lane or stream number"
        case .stopping: "the acceptor is stopping"
        case .retiredData: "the initiator's data directory was replaced or forgotten"
        }
    }
}

extension RelayResponse {
    package var explanation: String {
        switch self {
        case .accepted: "accepted"
        case .unknownMember: "the relay node does not know the initiator as a member"
        case .noLink: "the relay node has no direct link to the peer"
        case .tooMany: "the relay node has reached its limit of relayed links"
        case .stopping: "the relay node is stopping"
        }
    }
}

extension LinkCloseReason {
    package var explanation: String {
        switch self {
        case .stopping: "the node is stopping"
        case .superseded: "the connection was superseded"
        case .protocolError: "protocol error"
        }
    }
}
