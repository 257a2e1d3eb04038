package import DunlinClusterTypes
package import NIOCore

/// Identifies a claim throughout the cluster, by its destination and its number there.
package struct ClaimKey: Hashable, Sendable {
    package var destination: String
    package var number: UInt64

    package init(destination: String, number: UInt64) {
        self.destination = destination
        self.number = number
    }
}

/// The control messages that nodes exchange about sessions and failovers. `docs/internals/link-protocol.md` specifies
/// their encoding.
///
/// Each travels in a control frame, in order with the sender's messages and table changes, and is processed once.
package enum MigrationMessage: Hashable, Sendable {
    /// A client has connected to the sender.
    package struct Claim: Hashable, Sendable {
        package var number: UInt64
        package var epoch: UInt64
        /// The client has requested a clean start, so its old session is to be discarded.
        package var discards: Bool
        package var clientID: String
        package var userName: String?
        /// No client has connected: the sender adopts the session, or merges it with its own copy.
        package var isTransfer: Bool
        /// The sender already has a session for the client. If the sender later lists the client, that does not prove
        /// that this claim has succeeded.
        package var isMerge: Bool = false
        /// The sender has a residual queue for the client, which looks like a session after a restart or failover.
        package var hasResidualQueue: Bool = false
        /// The value of `SessionClaim.deletionStamp`, which is described there.
        package var deletionStamp: Int64?

        package init(
            number: UInt64,
            epoch: UInt64,
            discards: Bool,
            clientID: String,
            userName: String?,
            isTransfer: Bool = false
        ) {
            self.number = number
            self.epoch = epoch
            self.discards = discards
            self.clientID = clientID
            self.userName = userName
            self.isTransfer = isTransfer
        }
    }

    package enum Decision: UInt8, Hashable, Sendable {
        /// With epoch 0, the sender has no session for the client. With a nonzero epoch, the sender may have a session,
        /// and the receiver must repeat its claim, for example because it had been declared dead.
        case none = 0
        /// The client has connected to the sender as well, and that connection stays.
        case refused = 1
        /// The sender's session belongs to another user.
        case notAuthorized = 2
    }

    case claim(Claim)
    /// The response to a claim if no session migrates.
    case response(claim: UInt64, Decision, epoch: UInt64)
    /// The response to a claim if a session migrates: its subscriptions, in parts. The listed lagging peers must not be
    /// asked for their markers yet.
    case subscriptions(claim: UInt64, epoch: UInt64, isLast: Bool, laggingPeers: [NodeID], ByteBuffer)
    /// Requests the receiver's marker. Change `tableSequence` of the destination's table contains the session's routes,
    /// so the receiver must apply that change first.
    case markerRequest(claim: UInt64, source: String, tableSequence: UInt64)
    /// The source queues the sender's messages before this point, and the destination those after it.
    case marker(ClaimKey, source: String)
    /// The session state, in parts, with the lagging peers whose markers the source lacks.
    case state(claim: UInt64, isLast: Bool, laggingPeers: [NodeID], ByteBuffer)
    /// The destination has stored the session. The source must forward what these lagging peers send before their
    /// markers.
    case taken(claim: UInt64, laggingPeers: [NodeID])
    /// The destination does not want the session.
    case cancelled(claim: UInt64)
    /// The sender's sessions, which it lists on a new link. A node with a newer session for the same client claims the
    /// older one.
    case owned([HeldSession])
    /// Sessions of offline clients that the receiver should claim, because the sender is stopping.
    case offer([OfferedSession])
    /// The source is linked with a lagging peer again, which may now be asked for its marker.
    case ready(claim: UInt64, laggingPeer: NodeID)
    /// The backlog that the source has received from a lagging peer before its marker, in parts. If `isMarked` is
    /// false, no marker will follow.
    case residual(claim: UInt64, laggingPeer: NodeID, isMarked: Bool, isLast: Bool, ByteBuffer)
    // Only between nodes that replicate.
    /// Precedes the response to a claim: the sender has a replica of `primary` that contains the claimed session.
    case replica(claim: UInt64, primary: NodeID)
    /// The sender has promoted a replica.
    case promotedReplica(PromotionNotice)
    /// A promoted replica has ended.
    ///
    /// - Parameter isDone: all its sessions have migrated to other nodes. Otherwise the primary has them.
    case promotionEnded(NodeID, isDone: Bool)
    /// To a promoted replica: these sessions had already migrated from its primary to the sender.
    case migrated([OfferedSession])
    /// A node other than the receiver has a replica of everything that the sender has stored up to this batch.
    case replicatedElsewhere(batch: UInt64)
    /// The completed failovers, by member name. On a new link, this is the last of the messages about failovers.
    case failoverRecords([String: LinkHello.FailoverRecord])
    /// The sender's in-sync replica nodes. If the sender dies, the first of these nodes that is alive promotes its
    /// replica.
    case replicaNodes([NodeID])
    /// The sender has no replica of `primary` that it could promote, so the next replica node need not wait for the
    /// sender.
    case noReplica(primary: NodeID)
    /// From a promoted replica whose peers have acknowledged its wills: asks when the wills have also reached the
    /// sessions that are migrating to the receiver.
    case barrier(UInt64)
    /// The response to `barrier`.
    ///
    /// - Parameter wasLaggingPeer: a session had to wait for its source to forward the promoted replica's messages.
    case barrierPassed(UInt64, wasLaggingPeer: Bool)
    /// Precedes the response to a claim: the sender has offered the session, and `holder` has taken it.
    case handedOff(claim: UInt64, holder: NodeID)
    /// Several claims, in order.
    case claims([Claim])
    /// The response `none`, with epoch 0, to each of these claims.
    case noSessions(claims: [UInt64])
    /// Copies a deep queue before the subscriptions are sent.
    case paging(claim: UInt64, PageMessage)
    /// The primaries whose replicas the sender would promote, or has promoted.
    case heldReplicas([NodeID])
    /// Sessions that have ended at the sender, as `Broker.endedSessions` encodes them.
    case ended(ByteBuffer)
    /// Members that may return with copies of sessions. The receiver may have started after they failed or left.
    case absences([AbsentMember])
    /// Asks the receiver to confirm that it has routed all earlier messages from the sender.
    case flush(UInt64)
    /// The response to `flush`, with the number of the request.
    case flushed(UInt64)
    /// Release 0.7.0 asks whether it may finish claims without this node's response. Ignoring it means no.
    case bypass
    /// The response to the last part of a `residual`. The source redirects the messages unless they are stored.
    case residualStored(claim: UInt64, laggingPeer: NodeID, isStored: Bool)
    /// The sender has sessions only for these clients.
    case census(ClientCensus)
}

extension MigrationMessage {
    /// Whether the message remains valid if the receiver is declared dead before it arrives, and then returns.
    package var isLasting: Bool {
        switch self {
        case .marker, .residual, .noSessions, .residualStored: true
        // The receiver may not have declared the sender dead, and then does not repeat its claim. Without this
        // response, its client would keep waiting.
        case .response(_, let decision, let epoch): decision != .none || epoch == 0
        default: false
        }
    }

    /// The approximate number of a session's bytes in one message.
    package static let partBytes = 128 << 10

    /// The first byte of a control message. The values from 32 to 39 are reserved for `PageMessage.Kind`.
    private enum Kind: UInt8 {
        case claim = 1
        case response = 2
        case subscriptions = 3
        case markerRequest = 4
        case marker = 5
        case state = 6
        case taken = 7
        case cancelled = 8
        case owned = 9
        case offer = 10
        case ready = 11
        case residual = 12
        case replica = 13
        case promotedReplica = 14
        case promotionEnded = 15
        case migrated = 16
        case replicatedElsewhere = 17
        case failoverRecords = 18
        case replicaNodes = 19
        case noReplica = 20
        case barrier = 21
        case barrierPassed = 22
        case handedOff = 23
        case heldReplicas = 24
        case ended = 25
        case absences = 26
        case flush = 27
        case flushed = 28
        case residualStored = 29
        case claims = 30
        case noSessions = 40
        case bypass = 31
        case census = 41
    }

    // MARK: Writing

    package func encode() -> ByteBuffer {
        var body = ByteBuffer()
        switch self {
        case .claim(let claim):
            body.write(Kind.claim.rawValue, claim.number)
            body.writeFields(of: claim)
        case .claims(let claims):
            body.write(Kind.claims.rawValue, UInt64(claims.count))
            var last: UInt64 = 0
            for claim in claims {
                body.writeNumber(claim.number, after: &last)
                body.writeFields(of: claim)
            }
        case .noSessions(let numbers):
            body.write(Kind.noSessions.rawValue, UInt64(numbers.count))
            var last: UInt64 = 0
            for number in numbers { body.writeNumber(number, after: &last) }
        case .response(let claim, let decision, let epoch):
            body.write(Kind.response.rawValue, claim)
            body.writeInteger(decision.rawValue)
            body.writeInteger(epoch)
        case .subscriptions(let claim, let epoch, let isLast, let laggingPeers, let part):
            body.write(Kind.subscriptions.rawValue, claim)
            body.writeInteger(epoch)
            body.writeInteger(isLast ? 1 : 0 as UInt8)
            body.writeNodes(laggingPeers)
            body.writeImmutableBuffer(part)
        case .markerRequest(let claim, let source, let tableSequence):
            body.write(Kind.markerRequest.rawValue, claim)
            body.writeLinkInteger(tableSequence)
            body.writeText(source)
        case .marker(let key, let source):
            body.write(Kind.marker.rawValue, key.number)
            body.writeText(key.destination)
            body.writeText(source)
        case .state(let claim, let isLast, let laggingPeers, let part):
            body.write(Kind.state.rawValue, claim)
            body.writeInteger(isLast ? 1 : 0 as UInt8)
            body.writeNodes(laggingPeers)
            body.writeImmutableBuffer(part)
        case .taken(let claim, let laggingPeers):
            body.write(Kind.taken.rawValue, claim)
            body.writeNodes(laggingPeers)
        case .cancelled(let claim):
            body.write(Kind.cancelled.rawValue, claim)
        case .ready(let claim, let laggingPeer):
            body.write(Kind.ready.rawValue, claim)
            body.writeNode(laggingPeer)
        case .residual(let claim, let laggingPeer, let isMarked, let isLast, let part):
            body.write(Kind.residual.rawValue, claim)
            body.writeNode(laggingPeer)
            body.writeInteger((isLast ? 1 : 0) | (isMarked ? 2 : 0) as UInt8)
            body.writeImmutableBuffer(part)
        case .residualStored(let claim, let laggingPeer, let isStored):
            body.write(Kind.residualStored.rawValue, claim)
            body.writeNode(laggingPeer)
            body.writeInteger(isStored ? 1 : 0 as UInt8)
        case .owned(let sessions):
            body.write(Kind.owned.rawValue, UInt64(sessions.count))
            for session in sessions {
                body.writeInteger(session.epoch)
                body.writeText(session.clientID)
            }
        case .offer(let sessions):
            Self.write(sessions, as: .offer, into: &body)
        case .replica(let claim, let primary):
            body.write(Kind.replica.rawValue, claim)
            body.writeNode(primary)
        case .handedOff(let claim, let holder):
            body.write(Kind.handedOff.rawValue, claim)
            body.writeNode(holder)
        case .promotedReplica(let notice):
            body.write(Kind.promotedReplica.rawValue, 0)
            body.writeNode(notice.primary)
            body.writeNode(notice.node)
            body.writeInteger(notice.port)
            body.writeLinkInteger(notice.batch)
            body.writeInteger(notice.mayBeStale ? 1 : 0 as UInt8)
            body.writeInteger(notice.isPrimaryDead ? 1 : 0 as UInt8)
        case .promotionEnded(let node, let isDone):
            body.write(Kind.promotionEnded.rawValue, 0)
            body.writeNode(node)
            body.writeInteger(isDone ? 1 : 0 as UInt8)
        case .migrated(let sessions):
            Self.write(sessions, as: .migrated, into: &body)
        case .replicatedElsewhere(let batch):
            body.write(Kind.replicatedElsewhere.rawValue, batch)
        case .replicaNodes(let nodes):
            body.write(Kind.replicaNodes.rawValue, 0)
            body.writeNodes(nodes)
        case .paging(let claim, let message):
            body.write(message.kind.rawValue, claim)
            message.encode(into: &body)
        case .heldReplicas(let nodes):
            body.write(Kind.heldReplicas.rawValue, 0)
            body.writeNodes(nodes)
        case .ended(let sessions):
            body.write(Kind.ended.rawValue, 0)
            body.writeImmutableBuffer(sessions)
        case .absences(let members):
            body.write(Kind.absences.rawValue, UInt64(members.count))
            for member in members {
                body.writeText(member.name)
                body.writeInteger(member.ageSeconds)
                body.writeInteger(member.hasLeft ? 1 : 0 as UInt8)
            }
        case .noReplica(let primary):
            body.write(Kind.noReplica.rawValue, 0)
            body.writeNode(primary)
        case .bypass:
            body.write(Kind.bypass.rawValue, 0)
            body.writeInteger(UInt8(0))
            body.writeText("")
        case .census(let census):
            body.write(Kind.census.rawValue, census.seed)
            body.writeBytes(census.bits)
        case .flush(let number):
            body.write(Kind.flush.rawValue, number)
        case .flushed(let number):
            body.write(Kind.flushed.rawValue, number)
        case .barrier(let number):
            body.write(Kind.barrier.rawValue, number)
        case .barrierPassed(let number, let wasLaggingPeer):
            body.write(Kind.barrierPassed.rawValue, number)
            body.writeInteger(wasLaggingPeer ? 1 : 0 as UInt8)
        case .failoverRecords(let failoverRecords):
            body.write(Kind.failoverRecords.rawValue, UInt64(failoverRecords.count))
            for (name, failoverRecord) in failoverRecords.sorted(by: { $0.key < $1.key }) {
                body.writeNode(NodeID(name: name, epoch: failoverRecord.epoch))
                body.writeLinkInteger(failoverRecord.batch)
                body.writeInteger(failoverRecord.mayBeStale ? 1 : 0 as UInt8)
            }
        }
        return body
    }

    private static func write(_ sessions: [OfferedSession], as kind: Kind, into body: inout ByteBuffer) {
        body.write(kind.rawValue, UInt64(sessions.count))
        for session in sessions {
            body.writeInteger(session.epoch)
            body.writeInteger(session.userName == nil ? 0 : 1 as UInt8)
            body.writeText(session.clientID)
            if let userName = session.userName { body.writeText(userName) }
        }
    }

    // MARK: Reading

    package static func decode(_ body: ByteBuffer) throws(LinkError) -> MigrationMessage {
        var reader = BodyReader(body)
        let code: UInt8 = try reader.integer(as: UInt8.self)
        if let kind = PageMessage.Kind(rawValue: code) {
            let number: UInt64 = try reader.linkInteger()
            let content: PageMessage = try PageMessage.decode(kind, &reader)
            try reader.end()
            return .paging(claim: number, content)
        }
        guard let kind = Kind(rawValue: code) else {
            throw LinkError(.malformed, "unknown control message type")
        }
        let claim = try reader.linkInteger()
        let message = try Self.decode(kind, claim, &reader)
        try reader.end()
        return message
    }

    private static func decode(
        _ kind: Kind,
        _ claim: UInt64,
        _ reader: inout BodyReader
    ) throws(LinkError) -> MigrationMessage {
        switch kind {
        case .claim:
            return .claim(try reader.claim(number: claim))
        case .claims:
            return .claims(try reader.claims(count: claim))
        case .noSessions:
            return .noSessions(claims: try reader.numbers(count: claim))
        case .response:
            guard let decision = Decision(rawValue: try reader.integer()) else {
                throw LinkError(.malformed, "unknown response to a session claim")
            }
            return .response(claim: claim, decision, epoch: try reader.integer())
        case .subscriptions:
            return .subscriptions(
                claim: claim,
                epoch: try reader.integer(),
                isLast: try reader.flag(),
                laggingPeers: try reader.nodes(),
                reader.rest()
            )
        case .markerRequest:
            let tableSequence = try reader.linkInteger()
            return .markerRequest(claim: claim, source: try reader.text(), tableSequence: tableSequence)
        case .marker:
            return .marker(ClaimKey(destination: try reader.text(), number: claim), source: try reader.text())
        case .state:
            let isLast = try reader.flag()
            return .state(claim: claim, isLast: isLast, laggingPeers: try reader.nodes(), reader.rest())
        case .taken:
            return .taken(claim: claim, laggingPeers: try reader.nodes())
        case .cancelled:
            return .cancelled(claim: claim)
        case .ready:
            return .ready(claim: claim, laggingPeer: try reader.node())
        case .residual:
            let laggingPeer = try reader.node()
            let flags = try reader.integer(as: UInt8.self)
            guard flags <= 3 else { throw LinkError(.malformed, "reserved flags of a session backlog are set") }
            let (isMarked, isLast) = (flags & 2 == 2, flags & 1 == 1)
            return .residual(claim: claim, laggingPeer: laggingPeer, isMarked: isMarked, isLast: isLast, reader.rest())
        case .residualStored:
            return .residualStored(claim: claim, laggingPeer: try reader.node(), isStored: try reader.flag())
        case .owned:
            guard claim <= UInt64(reader.remaining / 9) else {
                throw LinkError(.malformed, "session count exceeds the message length")
            }
            var sessions: [HeldSession] = []
            for _ in 0..<claim {
                let epoch = try reader.integer(as: UInt64.self)
                sessions.append(HeldSession(clientID: try reader.text(), epoch: epoch))
            }
            return .owned(sessions)
        case .offer, .migrated:
            guard claim <= UInt64(reader.remaining / 10) else {
                throw LinkError(.malformed, "session count exceeds the message length")
            }
            var sessions: [OfferedSession] = []
            for _ in 0..<claim {
                let epoch = try reader.integer(as: UInt64.self)
                let hasUser = try reader.flag()
                let clientID = try reader.text()
                let userName = hasUser ? try reader.text() : nil
                sessions.append(OfferedSession(clientID: clientID, userName: userName, epoch: epoch))
            }
            return kind == .offer ? .offer(sessions) : .migrated(sessions)
        case .replica:
            return .replica(claim: claim, primary: try reader.node())
        case .handedOff:
            return .handedOff(claim: claim, holder: try reader.node())
        case .promotedReplica:
            return .promotedReplica(
                PromotionNotice(
                    primary: try reader.node(),
                    node: try reader.node(),
                    port: try reader.integer(),
                    batch: try reader.linkInteger(),
                    mayBeStale: try reader.flag(),
                    isPrimaryDead: try reader.flag()
                )
            )
        case .promotionEnded:
            return .promotionEnded(try reader.node(), isDone: try reader.flag())
        case .replicatedElsewhere:
            return .replicatedElsewhere(batch: claim)
        case .replicaNodes:
            return .replicaNodes(try reader.nodes())
        case .bypass:
            _ = try (reader.integer(as: UInt8.self), reader.text())
            return .bypass
        case .heldReplicas:
            return .heldReplicas(try reader.nodes())
        case .ended:
            return .ended(reader.rest())
        case .absences:
            guard claim <= UInt64(AbsentMember.countMax) else { throw LinkError(.malformed, "too many absent members") }
            var members: [AbsentMember] = []
            for _ in 0..<claim {
                let name: String = try reader.text()
                let age: UInt32 = try reader.integer(as: UInt32.self)
                members.append(AbsentMember(name: name, ageSeconds: age, hasLeft: try reader.flag()))
            }
            return .absences(members)
        case .noReplica:
            return .noReplica(primary: try reader.node())
        case .census:
            return .census(try ClientCensus(seed: claim, bits: reader.rest()))
        case .flush:
            return .flush(claim)
        case .flushed:
            return .flushed(claim)
        case .barrier:
            return .barrier(claim)
        case .barrierPassed:
            return .barrierPassed(claim, wasLaggingPeer: try reader.flag())
        case .failoverRecords:
            guard claim <= UInt64(reader.remaining / 11) else {
                throw LinkError(.malformed, "failover record count exceeds the message length")
            }
            var failoverRecords: [String: LinkHello.FailoverRecord] = [:]
            for _ in 0..<claim {
                let primary = try reader.node()
                failoverRecords[primary.name] = LinkHello.FailoverRecord(
                    epoch: primary.epoch,
                    batch: try reader.linkInteger(),
                    mayBeStale: try reader.flag()
                )
            }
            return .failoverRecords(failoverRecords)
        }
    }
}
