import Cluster
package import DunlinControl
import Gossip
import LocalBroker
import NIOCore
import Synchronization

extension ClusterNode {
    /// The handlers for requests from commands and the HTTP API.
    package var answers: ControlAnswers {
        var answers = self.reports
        self.addActions(to: &answers)
        let directory: DirectoryService = self.directoryService
        answers.add(DirectoryChangeQuestion.self) { [broker] in await $0.answer(by: directory, of: broker) }
        answers.add(DirectoryListQuestion.self) { directory.answer($0) }
        answers.add(DeadLettersQuestion.self) { [status = self.statusCollector, handler = self.deadLetterHandler] in
            try await $0.answer(on: status, answerLocally: handler)
        }
        answers.add(QueueQuestion.self) { [status = self.statusCollector] in try await $0.answer(on: status) }
        answers.add(DeleteSessionQuestion.self) { [status = self.statusCollector] in try await $0.answer(on: status) }
        answers.add(UserSessionsQuestion.self) { [status = self.statusCollector] in try await $0.answer(on: status) }
        answers.add(DismissQuestion.self, self.dismissHandler)
        answers.add(HandoverQuestion.self) { [broker, handover, configuration] _ in
            var answer = await handover.report(of: broker)
            answer.plannedSeconds = configuration.drainNoticeSeconds + configuration.drainSeconds
            return answer
        }
        self.addVirtualAddressCommands(to: &answers)
        let handler: ForgetQuestionHandler? = self.forgetHandler
        answers.add(BacklogQuestion.self) { question in
            guard let handler else { throw ControlFailure.isAlone }
            return try await handler.answer(question)
        }
        answers.add(ForgetQuestion.self) { question in
            guard let handler else { throw ControlFailure.isAlone }
            return try await handler.answer(question)
        }
        return answers
    }

    /// Nil if clustering is disabled.
    private var forgetHandler: ForgetQuestionHandler? {
        guard let ring: GossipNode = self.ring else { return nil }
        return ForgetQuestionHandler(
            node: self.name,
            broker: self.broker,
            ring: ring,
            cluster: self.cluster,
            logger: self.logger
        )
    }

    /// The handlers for read-only requests.
    private var reports: ControlAnswers {
        let status = self.statusCollector
        let (identity, broker) = (status.identity, status.broker)
        var answers = ControlAnswers(release: identity.release)
        answers.add(IdentityQuestion.self) { _ in identity }
        answers.add(StatusQuestion.self) { [address = self.virtualAddress] question in
            if question.readiness == true { address?.onReadinessCheck() }
            return try await status.answer()
        }
        answers.add(ClientsQuestion.self) { try await $0.answer(by: broker) }
        answers.add(ClientQuestion.self) { ClientQuestion.Answer(await broker.details(of: $0.id)) }
        answers.add(SubscriptionsQuestion.self) { try await $0.answer(by: broker) }
        answers.add(HistoryQuestion.self) { try await $0.answer(by: broker) }
        answers.add(ProtectionQuestion.self) { _ in await broker.protectionSummary() }
        answers.add(GroupsQuestion.self) { await $0.answer(by: broker) }
        answers.add(ReceiversQuestion.self) { await $0.answer(by: broker) }
        answers.add(AccessQuestion.self) { question in
            let access =
                if let topic = question.publish {
                    await broker.permission(of: question.id, toPublish: topic)
                } else {
                    await broker.permission(of: question.id, toSubscribe: question.subscribe ?? "")
                }
            return AccessQuestion.Answer(access: access?.rawValue)
        }
        answers.add(MembersQuestion.self) { _ in
            guard let ring = status.ring else { throw ControlFailure.isAlone }
            let score = await ring.statistics().healthScore
            var answer = MembersQuestion.Answer(node: identity.name, healthScore: score, members: await ring.members())
            let durable = await status.cluster?.absentDurableMembers() ?? []
            answer.add(await AbsentMembers(ring: ring, cluster: status.cluster), durable: durable)
            return answer
        }
        answers.add(BridgesQuestion.self) { _ in BridgesQuestion.Answer(items: await status.bridges()) }
        answers.add(BridgeListQuestion.self) { _ in await BridgeSurvey.take(from: status).list }
        answers.add(DeadMembers.self) { _ in
            DeadMembers.Answer(await AbsentMembers(ring: status.ring, cluster: status.cluster))
        }
        answers.add(AccessFilesQuestion.self) { _ in broker.accessFileReport() }
        let monitor: AlertMonitor = self.alertMonitor
        let check: (@Sendable () async throws -> CheckQuestion.Answer)? = self.consistencyCheck
        answers.add(AlertsQuestion.self) { try await monitor.answer($0, on: status, check: check) }
        answers.add(CheckQuestion.self) { [weak self] question in
            if status.ring == nil, question.standalone == true {
                let alerts: [Alert] = try await monitor.answer(AlertsQuestion(), on: status, check: nil).items
                var answer = CheckQuestion.Answer(standalone: try await status.answer(), alerts: alerts)
                answer.warnings = try await MediumQuestion.warnings(of: status)
                return answer
            }
            guard status.ring != nil else { throw ControlFailure.isAlone }
            guard let check else { throw ControlFailure("cluster links are disabled on this node (--link-port off)") }
            let node: ClusterNode? = self
            async let differences: [String]? = node?.differingSettings()
            async let warnings = MediumQuestion.warnings(of: status)
            var answer: CheckQuestion.Answer = try await check()
            answer.settings = try await differences
            answer.warnings = try await warnings
            monitor.invalidateCheck()
            answer.alerts = try await monitor.answer(AlertsQuestion(), on: status) { [answer] in answer }.items
            return answer
        }
        answers.add(MediumQuestion.self) { _ in MediumQuestion.Answer(of: identity) }
        answers.add(TraceQuestion.self) { try await $0.answer(on: status) }
        answers.add(QueueSizeQuestion.self) { await $0.answer(by: broker) }
        answers.add(SessionsQuestion.self) { [bridges = self.importableBridges] in
            $0.answer(by: broker, bridges: await bridges())
        }
        answers.add(SampleQuestion.self) { $0.answer(by: broker) }
        let settings = self.state.withLock(\.settings)
        answers.add(SettingsQuestion.self) { _ in SettingsQuestion.Answer(node: identity.name, settings: settings) }
        if let history = self.history {
            answers.add(EventsQuestion.self) { $0.answer(from: history.events) }
            answers.add(LogQuestion.self) { $0.answer(from: history.lines) }
        }
        return answers
    }

    /// Compares the nodes for `node check`. Nil without clustering or links.
    var consistencyCheck: (@Sendable () async throws -> CheckQuestion.Answer)? {
        guard let ring: GossipNode = self.ring, let cluster: ClusterService = self.cluster else { return nil }
        return { [status = self.statusCollector, directory = self.directoryService] in
            async let bridges: BridgeSurvey = BridgeSurvey.take(from: status)
            async let files: [CheckQuestion.Difference] = AccessFilesQuestion.differences(
                of: status.identity.name,
                broker: status.broker,
                cluster: cluster
            )
            async let directories: [CheckQuestion.Difference] = directory.differences()
            let check: ClusterCheck = await cluster.check()
            let absent = await AbsentMembers(ring: ring, cluster: cluster)
            var answer: CheckQuestion.Answer = CheckQuestion.Answer(
                node: status.identity.name,
                check,
                members: await ring.members(),
                dead: absent.dead,
                isRejected: await ring.isRejected()
            )
            answer.add(absent.differences)
            answer.add(await bridges.differences)
            answer.add(await directories)
            answer.add(try await files)
            return answer
        }
    }

    /// The settings that differ between nodes; nil if there are none.
    private func differingSettings() async throws -> [String]? {
        guard let cluster: ClusterService = self.cluster else { return nil }
        let own = SettingsQuestion.Answer(node: self.name, settings: self.state.withLock(\.settings))
        let differences: [String] = try await SettingsComparison.differences(from: own, in: cluster)
        return differences.isEmpty ? nil : differences
    }

    private func addActions(to answers: inout ControlAnswers) {
        let broker = self.broker
        answers.add(DisconnectQuestion.self) { try await $0.answer(by: broker) }
        guard let stop = self.state.withLock(\.requestStop) else { return }
        answers.add(DrainQuestion.self) { [name = self.name, ring = self.ring, weak self] _ in
            let servers = self?.servers(await ring?.members() ?? []) ?? [:]
            let clients = try await broker.status().clientsConnected
            stop()
            return DrainQuestion.Answer(
                node: name,
                clients: clients,
                servers: servers.values.map(\.count).max() ?? 0
            )
        }
    }

    /// Sets the handler for a request to stop. The process decides how to stop, not the node.
    package func onStopRequest(_ stop: @escaping @Sendable () -> Void) {
        self.state.withLock { $0.requestStop = stop }
        self.answerOtherNodes()
    }

    /// Records the settings with which the node was started, for responses to `SettingsQuestion`.
    package func show(_ settings: [SettingsQuestion.Item]) {
        self.state.withLock { $0.settings = settings }
        self.answerOtherNodes()
    }

    private static func refusal(by name: String) -> ControlFailure {
        ControlFailure(
            """
            \(name) does not accept commands from other nodes because the cluster has no --cluster-key-file or \
            --cluster-secret; send the command directly to \(name)
            """
        )
    }

    private static func refuseActions(in answers: inout ControlAnswers, of name: String) {
        let refusal: ControlFailure = Self.refusal(by: name)
        answers.add(DisconnectQuestion.self) { _ in throw refusal }
        answers.add(DrainQuestion.self) { _ in throw refusal }
    }

    /// Installs the handlers for requests from other nodes. Most requests that change state are accepted only over
    /// authenticated links.
    func answerOtherNodes() {
        let isProven = self.configuration.authenticatesLinks
        var answers = self.reports
        if isProven { self.addActions(to: &answers) } else { Self.refuseActions(in: &answers, of: self.name) }
        // Responses contain password hashes, so this is not among the actions that commands and the API can reach.
        if isProven {
            answers.add(DirectoryQuestion.self) { [directory = self.directoryService] in try await directory.answer($0)
            }
        }
        // This request needs no cluster key. It affects only members that this node already considers gone, and without
        // a key any peer can announce by gossip that a member has left.
        if let handler: ForgetQuestionHandler = self.forgetHandler {
            answers.add(ForgetLocallyQuestion.self) { await handler.answerLocally($0) }
        }
        answers.add(LocalDeadLettersQuestion.self) { [name = self.name, handler = self.deadLetterHandler] question in
            guard isProven || question.request.action == .list else { throw Self.refusal(by: name) }
            return await handler(question)
        }
        answers.add(LocalQueueQuestion.self) { [status = self.statusCollector] question in
            guard isProven || !question.request.purges else { throw Self.refusal(by: status.identity.name) }
            return try await question.answer(on: status)
        }
        if self.hasAuthenticatedLinks, let add = self.state.withLock({ $0.consoleAnswers }) { add(&answers) }
        self.addBridgePlacement(to: &answers)
        self.addVirtualAddressRequests(to: &answers)
        self.replayService?.addRequests(to: &answers)
        self.addHealthRequests(to: &answers, refusal: isProven ? nil : Self.refusal(by: self.name))
        self.cluster?.answerQuestions { [answers] question in
            ByteBuffer(
                bytes: await answers.answer(Array(buffer: question), bytesMax: ControlMessage.peerAnswerBytesMax)
            )
        }
    }
}

extension ControlFailure {
    package static let isAlone = ControlFailure("clustering is disabled on this node (--gossip-port off)")
}
