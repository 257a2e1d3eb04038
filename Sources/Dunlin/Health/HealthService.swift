import DunlinBridge
import DunlinControl
import Gossip
import LocalBroker
import Logging
import NIOCore
import Support

/// Evaluates the alerts continuously, logs and stores them, and publishes the cluster's health.
actor HealthService {
    /// The minimum time between two evaluations of the alerts, however many events request one.
    private static let roundSpacing: Duration = .seconds(1)
    /// How often the growing counts of lost messages are written to disk. The interval is long to reduce flash wear.
    private static let countInterval: TimeAmount = .minutes(10)
    /// When a report with the bridges' first useful estimate of their monthly bytes is sent.
    private static let firstEstimateSeconds: Int = 600

    private let monitor: AlertMonitor
    private let file: AlertFile
    private let logger: Logger
    private let requests = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))
    private var tracker: AlertTracker
    private var surveys = SurveySchedule(now: .now())
    private var schedule = HealthSchedule()
    private var countWrites = WindowedRateLimit(in: HealthService.countInterval)
    private var lines = WindowedRateLimit(limit: 200, in: .hours(1))
    private var differences: [Alert] = []
    private var publishedStarts: [String: String]
    private var latest: ClusterHealth?
    private var readers: [AsyncStream<ClusterHealth>.Continuation] = []
    private var tasks: [Task<Void, Never>] = []
    private var isStopped: Bool = false

    init(monitor: AlertMonitor, file: AlertFile, logger: Logger) {
        self.monitor = monitor
        self.file = file
        self.logger = logger
        self.tracker = AlertTracker(starts: file.stored.starts, lasting: file.stored.peerAlerts ?? [], now: .now())
        self.publishedStarts = file.stored.starts
    }

    func start(on node: ClusterNode) {
        guard !self.isStopped, self.tasks.isEmpty else { return }
        let events: AsyncStream<ClusterMemberEvent> = node.memberFeed.events()
        node.broker.discards.onLoss { [requests = self.requests.continuation] in requests.yield() }
        self.requestSurvey()
        self.tasks = [Task { await self.run(on: node) }, Task { for await _ in events { self.requestSurvey() } }]
    }

    func stop() {
        self.isStopped = true
        for task in self.tasks { task.cancel() }
        for reader in exchange(&self.readers, with: []) { reader.finish() }
    }

    /// Waits until the service no longer uses the node's event loops. Close the links first, because the service may be
    /// waiting for a peer's alerts.
    func waitUntilStopped() async {
        for task in self.tasks { await task.value }
    }

    /// Requests that the alerts of all nodes be collected again, because something has changed on one of the nodes.
    func requestSurvey() {
        self.surveys.onChange(now: .now())
        self.requests.continuation.yield()
    }

    func updates() -> AsyncStream<ClusterHealth> {
        let (stream, reader) = AsyncStream.makeStream(of: ClusterHealth.self, bufferingPolicy: .bufferingNewest(1))
        if let latest { reader.yield(latest) }
        if self.isStopped { reader.finish() } else { self.readers.append(reader) }
        return stream
    }

    /// Dismisses this node's alerts, and those that it remembers of other nodes.
    func dismiss(_ request: DismissRequest) async -> DismissRequest.Response {
        let own: [Alert] = self.monitor.losses.alerts().filter(request.matches)
        self.monitor.losses.dismiss(own)
        for alert in self.tracker.remove(where: request.matches) { self.log(.notice, "alert dismissed", alert) }
        self.requestSurvey()
        guard let first: Alert = own.first, await !self.store() else { return DismissRequest.Response(items: own) }
        return DismissRequest.Response(
            items: own,
            problems: ["\(first.node) has not stored the dismissal yet; a restart may bring the alerts back"]
        )
    }

    @discardableResult
    func store() async -> Bool {
        var content: AlertFile.Content = self.file.stored
        (content.losses, content.starts) = (self.monitor.losses.records(), self.publishedStarts)
        content.peerAlerts = self.tracker.lasting.filter { $0.node != self.latest?.node }
        return await self.file.store(content)
    }

    // MARK: Rounds

    private func run(on node: ClusterNode) async {
        var timer: Scheduled<Void>?
        for await _ in self.requests.stream where !self.isStopped {
            timer?.cancel()
            do {
                try await self.evaluate(on: node)
            } catch {
                self.logger.debug("cannot evaluate the alerts: \(error)")
            }
            timer = node.broker.linkLoop.scheduleTask(in: self.surveys.interval(now: .now())) {
                self.requests.continuation.yield()
            }
            // The pause turns a burst of events into one evaluation. Cancellation can be ignored here, because it also
            // ends the stream.
            try? await Task.sleep(for: Self.roundSpacing)
        }
        timer?.cancel()
    }

    private func evaluate(on node: ClusterNode) async throws {
        let status: StatusCollector = node.statusCollector
        let response = try await status.respond()
        let own: [Alert] = await self.monitor.localAlerts(response, of: status)
        await self.storeIfDue()
        if let cluster = node.cluster { await RoomRequest.send(from: node.broker, cluster, holding: response.replicas) }
        if node.cluster != nil, let gossip = node.gossip { await node.retainedRoom.review(gossip) }
        let plan: SurveySchedule.Plan = self.surveys.plan(
            own: own,
            hasDifferences: !self.differences.isEmpty,
            now: .now()
        )
        guard plan.surveys, !self.isStopped else { return }
        async let notice: Void = plan.notifiesPeers ? AlertsChangedRequest.send(from: status) : ()
        let alerts: [Alert] = try await self.monitor.survey(
            from: status,
            own: own,
            check: plan.compares ? node.consistencyCheck : nil
        ).items
        await notice
        guard !self.isStopped else { return }
        if plan.compares { self.differences = alerts.filter { $0.knownKind == .checkFailed } }
        let date: String = TimeText.of(milliseconds: TimeText.now)
        let changes: AlertTracker.Changes = self.tracker.onSurvey(alerts + self.differences, date: date, now: .now())
        for alert in changes.began { self.log(.warning, "alert began", alert, advice: alert.advice) }
        for alert in changes.ended { self.log(.notice, "alert ended", alert) }
        if self.tracker.hasPending { self.surveys.onChange(now: .now()) }
        let active: [Alert] = self.tracker.active
        var health = ClusterHealth(
            node: node.name,
            time: date,
            members: await node.healthMembers(active + alerts),
            alerts: active
        )
        health.virtualAddress = response.virtualAddress.map { .init(address: $0.address, holders: $0.holders) }
        let bridges: [BridgesRequest.Item] =
            response.bridges == nil ? [] : await BridgeSurvey.take(from: status).list.items
        health.bridges = bridges.isEmpty ? nil : bridges.map(ClusterHealth.Bridge.init)
        guard !self.isStopped else { return }
        let hasEstimate: Bool = !bridges.isEmpty && response.node.uptimeSeconds >= Self.firstEstimateSeconds
        let outline: [String] = health.outline + ["\(hasEstimate)"]
        if self.schedule.shouldSend(outline, now: .now()) { try await self.publish(health, on: node) }
    }

    private func publish(_ health: ClusterHealth, on node: ClusterNode) async throws {
        self.latest = health
        self.publishedStarts = self.tracker.starts
        self.readers.removeAll { if case .terminated = $0.yield(health) { true } else { false } }
        let payloads: [[UInt8]] = try health.payloads()
        await node.bridgeService.setHealth(payloads)
        await node.broker.publishHealth(payloads[0])
        await self.storeIfDue()
    }

    private func storeIfDue() async {
        let (stored, losses): (AlertFile.Content, LossRecords) = (self.file.stored, self.monitor.losses.records())
        let isNews: Bool = stored.starts != self.publishedStarts || stored.losses.outline != losses.outline
        if isNews || stored.losses != losses && self.countWrites.take(.now()) { await self.store() }
    }

    private func log(_ level: Logger.Level, _ event: String, _ alert: Alert, advice: String? = nil) {
        guard let omitted: Int = self.lines.takeLine(.now()) else { return }
        var metadata: Logger.Metadata = ["kind": "\(alert.kind.logged)", "severity": "\(alert.severity.logged)"]
        metadata["advice"] = advice.map { "\($0.escaped)" }
        if omitted > 0 { metadata["unsaid"] = "\(omitted)" }
        self.logger.log(level: level, "\(event): \(alert.message.escaped)", metadata: metadata)
    }
}
