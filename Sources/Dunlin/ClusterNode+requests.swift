import Cluster
package import DunlinControl
import Gossip
import LocalBroker
import NIOCore
import Support
import Synchronization

extension ClusterNode {
    /// The handlers for requests from commands and the HTTP API.
    package var router: ControlRouter {
        var router = self.readOnlyRouter
        self.addActions(to: &router)
        let directory: DirectoryService = self.directoryService
        router.add(DirectoryChangeRequest.self) { [broker] in await $0.respond(by: directory, of: broker) }
        router.add(DirectoryListRequest.self) { directory.respond($0) }
        router.add(DeadLettersRequest.self) { [status = self.statusCollector, handler = self.deadLetterHandler] in
            try await $0.respond(on: status, respondLocally: handler)
        }
        router.add(QueueRequest.self) { [status = self.statusCollector] in try await $0.respond(on: status) }
        router.add(DeleteSessionRequest.self) { [status = self.statusCollector] in try await $0.respond(on: status) }
        router.add(UserSessionsRequest.self) { [status = self.statusCollector] in try await $0.respond(on: status) }
        router.add(StationsRequest.self) { [status = self.statusCollector] in try await $0.respond(on: status) }
        router.add(DismissRequest.self, self.dismissHandler)
        router.add(HandoverRequest.self) { [broker, handover, configuration] _ in
            var response = await handover.report(of: broker)
            response.plannedSeconds = configuration.drainNotice.settingSeconds + configuration.drain.settingSeconds
            return response
        }
        self.addVirtualAddressCommands(to: &router)
        let handler: ForgetRequestHandler? = self.forgetHandler
        router.add(BacklogRequest.self) { request in
            guard let handler else { throw ControlFailure.isAlone }
            return try await handler.respond(request)
        }
        router.add(ForgetRequest.self) { request in
            guard let handler else { throw ControlFailure.isAlone }
            return try await handler.respond(request)
        }
        return router
    }

    /// Nil if clustering is disabled.
    private var forgetHandler: ForgetRequestHandler? {
        guard let gossip: GossipNode = self.gossip else { return nil }
        return ForgetRequestHandler(
            node: self.name,
            broker: self.broker,
            gossip: gossip,
            cluster: self.cluster,
            logger: self.logger
        )
    }

    /// The handlers for read-only requests.
    private var readOnlyRouter: ControlRouter {
        let status = self.statusCollector
        let (identity, broker) = (status.identity, status.broker)
        var router = ControlRouter(release: identity.release)
        router.add(IdentityRequest.self) { _ in identity }
        router.add(StatusRequest.self) { [address = self.virtualAddress] request in
            if request.readiness == true { address?.onReadinessCheck() }
            return try await status.respond()
        }
        router.add(ClientsRequest.self) { try await $0.respond(by: broker) }
        router.add(ClientRequest.self) { ClientRequest.Response(await broker.details(of: $0.id)) }
        router.add(SubscriptionsRequest.self) { try await $0.respond(by: broker) }
        router.add(HistoryRequest.self) { try await $0.respond(by: broker) }
        router.add(ProtectionRequest.self) { _ in await broker.protectionSummary() }
        router.add(GroupsRequest.self) { await $0.respond(by: broker) }
        router.add(ReceiversRequest.self) { await $0.respond(by: broker) }
        router.add(AccessRequest.self) { request in
            let access =
                if let topic = request.publish {
                    await broker.permission(of: request.id, toPublish: topic)
                } else {
                    await broker.permission(of: request.id, toSubscribe: request.subscribe ?? "")
                }
            return AccessRequest.Response(access: access?.rawValue)
        }
        router.add(MembersRequest.self) { _ in
            guard let gossip = status.gossip else { throw ControlFailure.isAlone }
            let score = await gossip.statistics().healthScore
            var response = MembersRequest.Response(
                node: identity.name,
                healthScore: score,
                members: await gossip.members()
            )
            response.add(await AbsentMembers(gossip: gossip, cluster: status.cluster))
            return response
        }
        router.add(BridgesRequest.self) { _ in BridgesRequest.Response(items: await status.bridges()) }
        router.add(BridgeListRequest.self) { _ in await BridgeSurvey.take(from: status).list }
        router.add(AccessFilesRequest.self) { _ in broker.accessFileReport() }
        let monitor: AlertMonitor = self.alertMonitor
        let check: (@Sendable () async throws -> CheckRequest.Response)? = self.consistencyCheck
        router.add(AlertsRequest.self) { try await monitor.respond($0, on: status, check: check) }
        let hasVirtualAddress: Bool = self.virtualAddress != nil
        router.add(CheckRequest.self) { [weak self] request in
            // Read the joining state first. A node that joins during the check could otherwise pass as a one-node
            // cluster.
            let isJoining: Bool? = await self?.isJoining() == true ? true : nil
            if status.gossip == nil, request.standalone == true {
                let alerts: [Alert] = try await monitor.respond(AlertsRequest(), on: status, check: nil).items
                var response = CheckRequest.Response(standalone: try await status.respond(), alerts: alerts)
                response.warnings = await HostWarningsRequest.warnings(of: status, hasVirtualAddress: hasVirtualAddress)
                response.isJoining = isJoining
                return response
            }
            guard status.gossip != nil else { throw ControlFailure.isAlone }
            guard let check else { throw ControlFailure("cluster links are disabled on this node (--link-port off)") }
            let node: ClusterNode? = self
            async let differences: [String]? = node?.differingSettings()
            async let warnings = HostWarningsRequest.warnings(of: status, hasVirtualAddress: hasVirtualAddress)
            var response: CheckRequest.Response = try await check()
            response.settings = await differences
            response.warnings = await warnings
            response.isJoining = isJoining
            monitor.invalidateCheck()
            response.alerts = try await monitor.respond(AlertsRequest(), on: status) { [response] in response }.items
            return response
        }
        router.add(HostWarningsRequest.self) { _ in
            HostWarningsRequest.Response(of: identity, hasVirtualAddress: hasVirtualAddress)
        }
        router.add(TraceRequest.self) { try await $0.respond(on: status) }
        router.add(QueueSizeRequest.self) { await $0.respond(by: broker) }
        router.add(SessionsRequest.self) { [bridges = self.importableBridges] in
            $0.respond(by: broker, bridges: await bridges())
        }
        router.add(SampleRequest.self) { $0.respond(by: broker) }
        let settings = self.state.withLock(\.settings)
        router.add(SettingsRequest.self) { _ in SettingsRequest.Response(node: identity.name, settings: settings) }
        if let history = self.history {
            router.add(EventsRequest.self) { $0.respond(from: history.events) }
            router.add(LogRequest.self) { $0.respond(from: history.lines) }
        }
        return router
    }

    /// Compares the nodes for `node check`. Nil without clustering or links.
    var consistencyCheck: (@Sendable () async throws -> CheckRequest.Response)? {
        guard let gossip: GossipNode = self.gossip, let cluster: ClusterService = self.cluster else { return nil }
        return { [status = self.statusCollector, directory = self.directoryService] in
            async let bridges: BridgeSurvey = BridgeSurvey.take(from: status)
            async let files: [CheckRequest.Difference] = AccessFilesRequest.differences(
                of: status.identity.name,
                broker: status.broker,
                cluster: cluster
            )
            async let directories: [CheckRequest.Difference] = directory.differences()
            let check: ClusterCheck = await cluster.check()
            let absent = await AbsentMembers(gossip: gossip, cluster: cluster)
            var response: CheckRequest.Response = CheckRequest.Response(
                node: status.identity.name,
                check,
                members: await gossip.members(),
                dead: absent.dead,
                isRejected: await gossip.isRejected()
            )
            response.add(absent.differences)
            response.add(await bridges.differences)
            response.add(await directories)
            response.add(await files)
            return response
        }
    }

    /// The settings that differ between nodes; nil if there are none.
    private func differingSettings() async -> [String]? {
        guard let cluster: ClusterService = self.cluster else { return nil }
        let own = SettingsRequest.Response(node: self.name, settings: self.state.withLock(\.settings))
        let keys = self.state.withLock(\.comparedSettings)
        let differences: [String] = await SettingsComparison.differences(from: own, keys: keys, in: cluster)
        return differences.isEmpty ? nil : differences
    }

    private func addActions(to router: inout ControlRouter) {
        let broker = self.broker
        router.add(DisconnectRequest.self) { try await $0.respond(by: broker) }
        guard let stop = self.state.withLock(\.requestStop) else { return }
        router.add(DrainRequest.self) { [name = self.name, gossip = self.gossip, weak self] _ in
            let servers = self?.servers(await gossip?.members() ?? []) ?? [:]
            let clients = try await broker.status().clientsConnected
            stop()
            return DrainRequest.Response(
                node: name,
                clients: clients,
                servers: servers.values.map(\.count).max() ?? 0
            )
        }
    }

    /// Sets the handler for a request to stop. The process decides how to stop, not the node.
    package func onStopRequest(_ stop: @escaping @Sendable () -> Void) {
        self.state.withLock { $0.requestStop = stop }
        self.servePeerRequests()
    }

    /// Records the settings with which the node was started, for responses to `SettingsRequest`.
    ///
    /// - Parameter keys: the settings that should be the same on all nodes.
    package func show(_ settings: [SettingsRequest.Item], comparing keys: [String]) {
        self.state.withLock {
            $0.settings = settings
            $0.comparedSettings = keys
        }
        self.servePeerRequests()
    }

    private static func refusal(by name: String) -> ControlFailure {
        ControlFailure(
            """
            \(name) does not accept commands from other nodes because the cluster has no --cluster-key-file or \
            --cluster-secret; send the command directly to \(name)
            """
        )
    }

    private static func refuseActions(in router: inout ControlRouter, of name: String) {
        let refusal: ControlFailure = Self.refusal(by: name)
        router.add(DisconnectRequest.self) { _ in throw refusal }
        router.add(DrainRequest.self) { _ in throw refusal }
    }

    /// Installs the handlers for requests from other nodes. Most requests that change state are accepted only over
    /// authenticated links.
    func servePeerRequests() {
        let authenticatesLinks = self.configuration.authenticatesLinks
        var router = self.readOnlyRouter
        if authenticatesLinks { self.addActions(to: &router) } else { Self.refuseActions(in: &router, of: self.name) }
        // Directory sync responses contain password hashes, so only peers can request them, not commands or the API.
        if authenticatesLinks {
            router.add(DirectorySyncRequest.self) { [directory = self.directoryService] in
                try await directory.respond($0)
            }
        }
        // A forget request is accepted without a cluster key. It affects only members that this node already considers
        // gone, and without a key any peer can announce by gossip that a member has left anyway.
        if let handler: ForgetRequestHandler = self.forgetHandler {
            router.add(ForgetLocallyRequest.self) { await handler.respondLocally($0) }
        }
        router.add(LocalDeadLettersRequest.self) { [name = self.name, handler = self.deadLetterHandler] request in
            guard authenticatesLinks || request.request.action == .list else { throw Self.refusal(by: name) }
            return await handler(request)
        }
        router.add(LocalQueueRequest.self) { [status = self.statusCollector] request in
            guard authenticatesLinks || !request.request.purges else { throw Self.refusal(by: status.identity.name) }
            return try await request.respond(on: status)
        }
        if self.hasAuthenticatedLinks, let add = self.state.withLock({ $0.addConsoleHandlers }) { add(&router) }
        router.add(RoomRequest.self) { [broker = self.broker] in await broker.makeRoom(for: $0.demand) }
        self.addBridgePlacement(to: &router)
        self.addVirtualAddressRequests(to: &router)
        self.replayService?.addRequests(to: &router)
        self.addHealthRequests(to: &router, refusal: authenticatesLinks ? nil : Self.refusal(by: self.name))
        self.cluster?.handleRequests { [router] request in
            ByteBuffer(
                bytes: await router.respond(Array(buffer: request), bytesMax: ControlMessage.peerResponseBytesMax)
            )
        }
    }
}

extension ControlFailure {
    package static let isAlone = ControlFailure("clustering is disabled on this node (--gossip-port off)")
}
