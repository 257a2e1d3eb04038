import Logging
import NIOCore
import Protocol
import Support
import Synchronization

/// CONNECT and CONNACK.
extension Connection {
    func onConnect(_ connect: Connect) throws(ProtocolError) {
        self.version = connect.version
        self.shard.statistics.connectsReceived &+= 1
        self.core.onConnectAccepted()
        if let name = self.listener.bridgeName { return self.acceptBridge(named: name, connect) }
        self.inbound.packetSizeMax = self.shard.shared.configuration.maximumPacketSize
        // A local copy of the configuration would retain each of its many fields.
        let shared: BrokerShared = self.shard.shared
        guard shared.isAcceptingClients.load(ordering: .relaxed) else {
            self.refuse(.serverUnavailable, "client refused: the broker is not accepting new clients", of: connect)
            return
        }
        if let (reason, text) = self.refusal(of: connect) {
            return self.refuse(reason, "client refused: \(text)", of: connect)
        }
        if let limit = self.limitReached(by: connect) {
            self.refuse(limit, of: connect)
            return
        }
        let requested = self.requestedExpiry(connect)
        let expiry = min(requested, self.shard.configuration.sessionExpiryLimit)
        let isAnonymous = connect.clientIdentifier.isEmpty
        let clientID =
            isAnonymous
            ? self.listener.configuration.assignedClientIDPrefix + self.shard.shared.makeClientID()
            : connect.clientIdentifier
        let receiveMaximum = connect.properties.receiveMaximum.map(Int.init) ?? 65_535
        let keepAlive = self.grantedKeepAlive(connect)
        self.connect = AcceptedConnect(
            isCleanStart: connect.cleanStart,
            keepAlive: keepAlive,
            isKeepAliveOurs: keepAlive != connect.keepAlive,
            window: min(receiveMaximum, self.shard.configuration.maximumInflight),
            assignedClientID: isAnonymous ? clientID : nil,
            requestedSessionExpiry: requested,
            grantedSessionExpiry: expiry,
            wantsProblemInformation: connect.properties.requestProblemInformation ?? true,
            wantsResponseInformation: connect.properties.requestResponseInformation ?? false,
            isBridge: connect.isBridge
        )
        if !connect.properties.userProperties.isEmpty {
            self.connect.offersCompression = shared.compressionOffers.isOffered(in: connect.properties.userProperties)
        }
        let aliases = min(connect.properties.topicAliasMaximum ?? 0, shared.configuration.outboundTopicAliasMaximum)
        self.topics.useOutboundAliases(count: Int(aliases))
        self.maximumPacketSize = connect.properties.maximumPacketSize.map(Int.init) ?? .max
        self.maximumPacketSize = min(self.maximumPacketSize, FrameScanner.packetSizeMax)
        guard try self.takeWill(of: connect, clientID) else { return }
        let request = AuthenticationRequest(
            clientID: clientID,
            userName: connect.userName,
            password: connect.password,
            version: connect.version,
            remoteAddress: self.remoteAddress,
            isBehindPublicProxy: self.remote.isBehindPublicProxy,
            listener: self.listener.configuration.name,
            certificateName: self.remote.certificateName,
            certificate: shared.access.showsClients ? self.certificate : nil,
            authenticationMethod: connect.properties.authenticationMethod,
            isUserNameFromCertificate: self.listener.tls?.options.userNameFromCertificate ?? false,
            connect: connect
        )
        let login = Login(request, listener: self.listener, shared: shared, eventLoop: self.shard.eventLoop) {
            self.authentication.perform($0)
        }
        self.login = login
        login.start(data: connect.properties.authenticationData)
    }

    /// - Returns: false if the client was refused, because it may not write to the will's topic.
    private func takeWill(of connect: Connect, _ clientID: String) throws(ProtocolError) -> Bool {
        guard let will = connect.will else { return true }
        let stored = try StoredWill(will)
        guard
            !stored.withMessage(
                expiry: 0,
                { $0.isClosed(to: ClientID(text: clientID), isSparkplugAware: self.delivery.isSparkplugAware) }
            )
        else {
            self.refuse(
                .notAuthorized,
                """
                client refused: its will topic is reserved; the only $SYS topic it may publish to is \
                '$SYS/broker/connection/\(clientID.logged)/state'
                """,
                of: connect
            )
            return false
        }
        guard self.admitsTopic(of: stored, clientID) else {
            self.shard.statistics.refusedTopics += 1
            // MQTT 3 has no code for an invalid topic. Its nearest one, "server unavailable", would invite retries.
            let reason: ReasonCode = self.version == .v5 ? .topicNameInvalid : .notAuthorized
            self.refuse(reason, "client refused: its will topic \(DisallowedTopics.refusalText)", of: connect)
            return false
        }
        self.will = stored
        return true
    }

    private func admitsTopic(of will: StoredWill, _ clientID: String) -> Bool {
        will.withMessage(expiry: 0) { message in
            guard TopicName.hasDisallowedCharacter(message.topic) else { return true }
            var metadata = self.metadata
            metadata["client"] = "\(clientID.logged)"
            return self.shard.shared.disallowedTopics.admits(message, from: metadata)
        }
    }

    /// The session expiry interval that the client requests. Before MQTT 5, it is either zero or unlimited.
    private func requestedExpiry(_ connect: Connect) -> UInt32 {
        if connect.version == .v5 { return connect.properties.sessionExpiryInterval ?? 0 }
        return connect.cleanStart ? 0 : .max
    }

    /// The effective keep alive: the client's own, unless that is 0 or exceeds the configured maximum.
    /// [MQTT-3.1.2-21], [MQTT-3.2.2-21]
    private func grantedKeepAlive(_ connect: Connect) -> UInt16 {
        guard connect.version == .v5, let most = self.shard.configuration.keepAliveLimit else {
            return connect.keepAlive
        }
        return connect.keepAlive == 0 ? most : min(connect.keepAlive, most)
    }

    /// Refuses a client whose CONNECT was well-formed, and logs why.
    ///
    /// - Parameter connect: the client's CONNECT packet, if authentication has not begun yet.
    func refuse(
        _ reason: ReasonCode,
        _ explanation: String,
        _ level: Logger.Level = .warning,
        of connect: Connect? = nil
    ) {
        self.shard.statistics.connectionsRefused += 1
        self.noteRefused(reason, connect)
        self.log(level, explanation)
        self.append { ShortPackets.writeConnAck(reason, sessionPresent: false, version: self.version, into: &$0) }
        self.closeAfterFlush()
    }

    /// Refuses a client whose CONNECT was malformed. It gets CONNACK if its version has a suitable code. [MQTT-3.1.4-1]
    func refuseConnect(_ error: ProtocolError) {
        self.shard.statistics.connectionsRefused += 1
        self.noteRefused(error.reason)
        // A client of an unknown version cannot know our reason codes, but all versions understand the MQTT 3.1.1
        // return code. [MQTT3-3.1.2-2]
        let version: ProtocolVersion = error.reason == .unsupportedProtocolVersion ? .v311 : self.version
        if error.reason == .unsupportedProtocolVersion || error.reason == .clientIdentifierNotValid
            || version == .v5
        {
            self.append {
                ShortPackets.writeConnAck(error.reason, sessionPresent: false, version: version, into: &$0)
            }
        }
        self.closeAfterFlush()
    }

    func sendConnAck(isPresent: Bool) {
        if !self.isBridgeLink { self.shard.shared.noteServing() }
        guard self.version == .v5 else {
            self.append {
                ShortPackets.writeConnAck(.success, sessionPresent: isPresent, version: self.version, into: &$0)
            }
            return
        }
        let shared: BrokerShared = self.shard.shared
        var connAck = ConnAck(sessionPresent: isPresent, reason: .success)
        connAck.properties.receiveMaximum = shared.configuration.receiveMaximum
        connAck.properties.maximumPacketSize = UInt32(clamping: shared.configuration.maximumPacketSize)
        connAck.properties.topicAliasMaximum = shared.configuration.topicAliasMaximum
        // A server that does not support QoS 2 must announce its maximum QoS. [MQTT-3.2.2-9]
        if self.listener.configuration.maximumQoS < .exactlyOnce {
            connAck.properties.maximumQoS = self.listener.configuration.maximumQoS
        }
        if !shared.configuration.allowsRetained { connAck.properties.retainAvailable = false }
        if self.connect.isKeepAliveOurs { connAck.properties.serverKeepAlive = self.connect.keepAlive }
        if self.connect.wantsResponseInformation, let information = shared.configuration.responseInformation {
            let information = information.replacing("%c", with: self.clientID)
            // With a long client identifier the text may not fit into a property.
            if information.utf8.count <= UInt16.max { connAck.properties.responseInformation = information }
        }
        connAck.properties.assignedClientIdentifier = self.connect.assignedClientID
        connAck.properties.authenticationMethod = self.clientAccess?.method
        connAck.properties.authenticationData = self.login?.finalData
        if self.connect.grantedSessionExpiry != self.connect.requestedSessionExpiry {
            connAck.properties.sessionExpiryInterval = self.connect.grantedSessionExpiry
        }
        let compression = self.connect.offersCompression ? ConnectionCompression(on: self.shard) : nil
        if let compression { connAck.properties.userProperties = [compression.property] }
        guard self.appendIfAccepted({ self.encode(.connAck(connAck), into: &$0) }) else {
            // Close without sending a reason, because DISCONNECT must not precede CONNACK.
            self.shard.statistics.connectionsRefused += 1
            self.noteRefused(.packetTooLarge)
            self.log(.info, "disconnecting client: CONNACK exceeds the client's maximum packet size")
            self.will = nil
            self.ending = .ended(.packetTooLarge)
            _ = self.appendIfAccepted {
                ShortPackets.writeConnAck(.packetTooLarge, sessionPresent: false, version: .v5, into: &$0)
            }
            self.closeAfterFlush()
            return
        }
        guard let compression else { return }
        self.compression = compression
        // This fails only if the socket has closed, or if there is no memory.
        if (try? compression.begin(on: self)) == nil { self.context?.close(promise: nil) }
    }
}

/// The values that are kept from an accepted CONNECT.
struct AcceptedConnect {
    var isCleanStart: Bool = false
    var keepAlive: UInt16 = 0
    /// Whether the broker has replaced the keep alive that the client requested.
    var isKeepAliveOurs = false
    /// How many QoS 1 and 2 messages may be in flight to the client.
    var window = 0
    var assignedClientID: String?
    var requestedSessionExpiry: UInt32 = 0
    var grantedSessionExpiry: UInt32 = 0
    /// Whether acknowledgements may carry a reason string (Request Problem Information). [MQTT-3.1.2-29]
    var wantsProblemInformation = true
    var wantsResponseInformation = false
    /// The client is an MQTT bridge, so its subscriptions have No Local and Retain As Published.
    var isBridge = false
    var offersCompression: Bool = false
    /// How many QoS 2 messages of the client may be unreleased, including those of earlier connections. In MQTT 3 there
    /// is no limit but the number of identifiers. [MQTT-3.3.4-7]
    var receivedLimit: Int = .max
}
