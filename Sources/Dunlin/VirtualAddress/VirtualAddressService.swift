import Cluster
import DunlinControl
import LocalBroker
import Logging
import NIOCore
import Support
import Synchronization

/// Follows which host holds the virtual address, and keeps the partners' lists of connections to it up to date.
final class VirtualAddressService: Sendable {
    private struct State {
        var feed: AddressUpdate.Feed = AddressUpdate.Feed(pageSize: VirtualClientsRequest.pageSize)
        var partners = PartnerConnections()
        var host = HostAddressState()
        var lastCheck: NIODeadline = .now()
        var watch: InterfaceWatch?
        var tasks: [Task<Void, Never>] = []
        var onChange: (@Sendable () async -> Void)?
    }

    /// The longest gap between readiness checks before keepalived counts as stopped. It checks the node every second,
    /// with a timeout of three seconds.
    private static let checkGapMax: TimeAmount = .seconds(6)
    /// How long changes are batched before they are sent. `retryTime` is the delay after a failed update.
    private static let batchTime: Duration = .milliseconds(20)
    private static let retryTime: Duration = .seconds(1)

    let address: IPv4Address
    let broker: Broker
    let logger: Logger
    let release: AddressRelease
    private let state: Mutex<State>
    private let interfaceChanges = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))
    private let feedChanges = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))

    init(_ address: IPv4Address, broker: Broker, dataPath: String?, logger: Logger) {
        (self.address, self.broker, self.logger) = (address, broker, logger)
        self.release = AddressRelease(dataPath: dataPath, logger: logger)
        self.state = Mutex(State())
    }

    var isHeld: Bool { self.state.withLock(\.host.isHeld) }
    var isReleasing: Bool { self.release.isActive }
    var staleConnections: [VirtualClient.Endpoint] { Array(self.state.withLock(\.partners).endpoints(now: .now())) }

    func isHeld(by partner: String) -> Bool { self.state.withLock { $0.partners.isHeld(by: partner) } == true }

    /// - Parameter onChange: called when the address moves, or when this host's ability to hold it changes.
    func start(on node: StatusCollector, onChange: @escaping @Sendable () async -> Void) async {
        self.release.clear()
        self.broker.observeClients(at: self.address.bytes) { [weak self] number, endpoint in
            self?.changeFeed { $0.record(number, endpoint: endpoint) }
        }
        let watch = InterfaceWatch { [changes = self.interfaceChanges.continuation] in changes.yield() }
        self.state.withLock { ($0.watch, $0.onChange, $0.lastCheck) = (watch, onChange, .now()) }
        await self.readInterfaces()
        let restart: @Sendable (String) -> Void = { [weak self] name in
            if !name.isPromotedReplicaName { self?.changeFeed { $0.restart(for: name) } }
        }
        node.cluster?.observeNewLinks(restart)
        // This fails only if the broker has stopped.
        for name in (try? await node.respond())?.linkedMembers ?? [] { restart(name) }
        let tasks = [
            Task { for await _ in self.interfaceChanges.stream { await self.readInterfaces() } },
            Task { for await _ in self.feedChanges.stream { await self.sendUpdates(from: node) } },
        ]
        self.state.withLock { $0.tasks = tasks }
    }

    /// Stops the service. Afterwards, it no longer uses the node's event loops.
    func stop() async {
        let tasks = self.state.withLock { state in
            (state.watch, state.onChange) = (nil, nil)
            return exchange(&state.tasks, with: [])
        }
        for task in tasks { task.cancel() }
        for task in tasks { await task.value }
    }

    func onReadinessCheck() {
        let (gap, isWatched) = self.state.withLock { (.now() - exchange(&$0.lastCheck, with: .now()), $0.watch != nil) }
        if gap > Self.checkGapMax { self.reportChange() }
        if !isWatched { self.interfaceChanges.continuation.yield() }
    }

    func apply(_ update: AddressUpdate) {
        let wasHeld = self.state.withLock { state in
            defer { state.partners.apply(update, now: .now()) }
            return state.partners.isHeld(by: update.node)
        }
        if wasHeld != update.isHeld { self.reportChange() }
    }

    /// - Parameter partners: the linked members. Reports from any other member are outdated and ignored.
    func section(partners: [String]) -> VirtualAddressSection {
        self.state.withLock { state in
            let own = state.host.isHeld ? [self.broker.identity.name] : []
            return VirtualAddressSection(
                address: self.address.description,
                holders: (own + partners.filter { state.partners.isHeld(by: $0) == true }).sorted(),
                unreported: partners.filter { state.partners.isHeld(by: $0) == nil },
                isKeepalivedRunning: .now() - state.lastCheck <= Self.checkGapMax,
                isInterfaceUp: state.host.isInterfaceUp
            )
        }
    }

    private func reportChange() {
        guard let onChange = self.state.withLock(\.onChange) else { return }
        Task { await onChange() }
    }

    private func changeFeed(_ change: (inout AddressUpdate.Feed) -> Void) {
        self.state.withLock { change(&$0.feed) }
        self.feedChanges.continuation.yield()
    }

    private func readInterfaces() async {
        guard let host = HostAddressState.read(self.address) else {
            // A cancellation also ends the stream.
            try? await Task.sleep(for: Self.retryTime)
            self.interfaceChanges.continuation.yield()
            return
        }
        let before = self.state.withLock { exchange(&$0.host, with: host) }
        guard host != before else { return }
        self.reportChange()
        guard host.isHeld != before.isHeld else { return }
        self.logger.notice(
            host.isHeld ? "this host has taken the virtual address" : "this host has released the virtual address",
            metadata: ["address": "\(self.address)"]
        )
        self.changeFeed { $0.notifyAll() }
        await self.broker.setVirtualAddressHeld(host.isHeld)
    }

    private func sendUpdates(from node: StatusCollector) async {
        var pause = Self.batchTime
        // A cancellation ends the loop.
        while (try? await Task.sleep(for: pause)) != nil {
            let (pages, isHeld) = self.state.withLock { ($0.feed.takePages(), $0.host.isHeld) }
            guard !pages.isEmpty else { return }
            pause = Self.batchTime
            for page in pages {
                let update = AddressUpdate(page, node: self.broker.identity.name, isHeld: isHeld)
                do {
                    _ = try await node.send(update, ofPeer: page.peer, within: .seconds(2))
                } catch {
                    pause = Self.retryTime
                    await self.onUpdateFailed(error, for: page.peer, node)
                }
            }
        }
    }

    private func onUpdateFailed(_ error: any Error, for partner: String, _ node: StatusCollector) async {
        // The feed is suspended before the link is checked, so that a link that opens meanwhile restarts the feed.
        self.state.withLock { $0.feed.suspend(for: partner) }
        guard !AddressUpdate.isUnsupported(error: "\(error)"),
            (try? await node.respond())?.linkedMembers.contains(partner) == true
        else { return }
        self.state.withLock { $0.feed.restart(for: partner) }
    }
}
