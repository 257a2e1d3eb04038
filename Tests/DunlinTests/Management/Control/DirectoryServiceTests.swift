import Foundation
import LocalBroker
import Logging
import Synchronization
import Testing

@testable import DunlinControl

/// A network of directory services that call each other directly.
private final class ServiceNetwork: Sendable {
    struct State {
        var services: [String: DirectoryService] = [:]
        var stored: [String: Set<DirectoryKey>] = [:]
        var enforced: [String: Set<DirectoryKey>] = [:]
        var fullDisks: Set<String> = []
        var frozen: Set<String> = []
        var dead: Set<String> = []
        var queried: Set<String> = []
        var timeoutsLeft = 0
    }

    struct Peers: DirectoryPeers {
        let node: String
        let network: ServiceNetwork

        func members() async -> DirectoryMembers {
            let state = self.network.current
            let others = Set(state.services.keys).subtracting([self.node])
            return DirectoryMembers(reachable: others.subtracting(state.dead), unreachable: state.dead)
        }

        func send(_ request: DirectorySyncRequest, of peer: String) async -> DirectoryResponse {
            self.network.update { $0.queried.insert(peer) }
            await self.network.wait { !$0.frozen.contains(peer) }
            let state = self.network.current
            self.network.update { $0.timeoutsLeft = max(0, $0.timeoutsLeft - 1) }
            guard !state.dead.contains(peer), state.timeoutsLeft == 0 else { return .failed }
            guard let service = state.services[peer] else { return .failed }
            do {
                let received = try JSONDecoder().decode(DirectorySyncRequest.self, from: JSONEncoder().encode(request))
                let line = try JSONEncoder().encode(await service.respond(received))
                return .response(try JSONDecoder().decode(DirectorySyncRequest.Response.self, from: line))
            } catch {
                Issue.record(error)
                return .failed
            }
        }
    }

    private let state = Mutex(State())
    private let changed = AsyncCondition()

    var current: State { self.state.withLock { $0 } }

    static func run(_ body: (ServiceNetwork) async -> Void) async {
        let network = ServiceNetwork()
        await body(network)
        for service in network.current.services.values { await service.stop() }
        network.update { $0 = State() }
    }

    func update(_ body: @Sendable (inout State) -> Void) {
        self.state.withLock { body(&$0) }
        self.changed.broadcast()
    }

    func wait(until condition: (State) -> Bool) async {
        let holds = await self.changed.wait(atMost: .seconds(300)) { condition(self.current) }
        // Skip the check after cancellation. Stopping a service cancels its requests to frozen peers, and they may
        // return after the test has ended.
        if !Task.isCancelled { #expect(holds) }
    }

    @discardableResult
    func add(_ name: String, users: Bool = true, storage: Bool = true, ticks: Bool = false) -> DirectoryService {
        let logger = Logger(label: name) { _ in SwiftLogNoOpLogHandler() }
        let write: @Sendable ([DirectoryRecord]) async throws -> Void = { records in
            if self.current.fullDisks.contains(name) { throw StorageError.full(reason: "test") }
            self.update { $0.stored[name, default: []].formUnion(records.map(\.key)) }
        }
        let store = DirectoryStore(
            SharedDirectory(),
            logger: logger,
            enforce: { keys in self.update { $0.enforced[name, default: []].formUnion(keys) } },
            write: storage ? write : nil
        )
        let service = DirectoryService(
            node: name,
            support: DirectorySupport(hasStorage: storage, isSecured: true, enforcesUsers: users),
            store: store,
            peers: Peers(node: name, network: self),
            timing: DirectoryService.Timing(
                interval: ticks ? .milliseconds(20) : .seconds(3600),
                confirmation: .seconds(300),
                firstExchange: .seconds(600),
                firstExchangeIfUnused: .zero,
                surveyRetry: .zero
            ),
            now: { 1000 },
            logger: logger
        )
        self.update { $0.services[name] = service }
        return service
    }
}

extension DirectoryService {
    @discardableResult
    fileprivate func addUser(_ name: String, isDryRun: Bool = false) async -> DirectoryChangeRequest.Response {
        let change = DirectoryChange.addUser(name: name, user: DirectoryUser())
        return await self.respond(DirectoryChangeRequest(change: change, author: "test", isDryRun: isDryRun))
    }

    fileprivate var userCount: Int { self.respond(DirectoryListRequest(kind: .users)).total }
}

@Suite struct DirectoryServiceTests {
    @Test("a confirmed change to the user directory is stored and enforced on every node")
    func confirmedChangesAreStoredAndEnforcedEverywhere() async {
        await ServiceNetwork.run { network in
            let names = ["a", "b", "c"]
            let services = names.map { network.add($0) }
            await withTaskGroup(of: Void.self) { group in
                for number in 0..<60 {
                    group.addTask {
                        let response = await services[number % 3].addUser("u\(number)")
                        let state = network.current
                        #expect(response.changed == 1 && response.pending.isEmpty)
                        for name in names {
                            #expect(state.stored[name]?.contains(.user("u\(number)")) == true)
                            #expect(state.enforced[name]?.contains(.user("u\(number)")) == true)
                        }
                    }
                }
            }
            #expect(await services[0].differences().isEmpty)
        }
    }

    @Test("a member that cannot confirm a user directory change is listed as pending and, if alive, as out of sync")
    func membersThatCannotConfirmArePendingAndReported() async {
        await ServiceNetwork.run { network in
            let service = network.add("a")
            network.add("full")
            network.add("memory", storage: false)
            network.add("open", users: false)
            network.update { ($0.dead, $0.fullDisks) = (["dead"], ["full"]) }
            #expect(await service.addUser("u").pending == ["dead", "full", "memory", "open"])
            #expect(await service.differences().map(\.node).sorted() == ["full", "memory", "open"])
        }
    }

    @Test("a user directory change takes effect on the other nodes even while one peer is unresponsive")
    func aFrozenPeerDoesNotDelayTheOthers() async {
        await ServiceNetwork.run { network in
            let services = ["a", "b", "c"].map { network.add($0) }
            network.update { $0.frozen = ["b"] }
            async let response = services[0].addUser("u")
            await network.wait { $0.enforced["c"] == [.user("u")] }
            network.update { ($0.dead, $0.frozen) = (["b"], []) }
            let pending = await response.pending
            #expect(pending == ["b"])
        }
    }

    @Test("a user directory change that cannot be stored is enforced anyway, and the write is retried")
    func aFailedWriteIsEnforcedAndRetried() async {
        await ServiceNetwork.run { network in
            network.update { $0.fullDisks = ["a"] }
            #expect(await network.add("a", ticks: true).addUser("u").pending == ["a"])
            #expect(network.current.enforced["a"] == [.user("u")])
            network.update { $0.fullDisks = [] }
            await network.wait { $0.stored["a"] == [.user("u")] }
        }
    }

    @Test("a node that joins later gets the user directory at startup or by a periodic pull")
    func laterNodesCatchUpAtTheirStartOrPeriodically() async {
        await ServiceNetwork.run { network in
            await network.add("a").addUser("u")
            let joiner = network.add("b")
            #expect(await joiner.differences().map(\.node) == ["a"])
            await joiner.awaitFirstExchange()
            #expect(joiner.userCount == 1)
            #expect(network.current.enforced["b"] == [.user("u")])
            network.add("c", ticks: true)
            await network.wait { $0.stored["c"] == [.user("u")] }
        }
    }

    @Test("a starting node retries its request for a peer's user directory after timeouts until the request succeeds")
    func theStartRetriesUntilOnePullSucceeds() async {
        await ServiceNetwork.run { network in
            await network.add("a").addUser("u")
            network.update { $0.timeoutsLeft = 3 }
            let joiner = network.add("b")
            await joiner.awaitFirstExchange()
            #expect(joiner.userCount == 1)
        }
    }

    @Test("a starting node stops waiting for a peer's user directory if that peer dies")
    func theStartDoesNotWaitForAPeerThatDiesDuringThePull() async {
        await ServiceNetwork.run { network in
            network.add("a")
            network.update { $0.frozen = ["a"] }
            let joiner = network.add("b")
            async let exchange: Void = joiner.awaitFirstExchange()
            await network.wait { $0.queried.contains("a") }
            network.update { $0.dead = ["a"] }
            await exchange
        }
    }

    @Test("a node that does not use the user directory starts without waiting for an unresponsive peer")
    func aNodeWithoutADirectoryStartsDespiteAFrozenPeer() async {
        await ServiceNetwork.run { network in
            network.add("a", users: false)
            network.update { $0.frozen = ["a"] }
            await network.add("b", users: false).awaitFirstExchange()
        }
    }

    @Test("a dry run or a refused request leaves the user directory unchanged")
    func dryRunsAndRefusalsChangeNothing() async {
        await ServiceNetwork.run { network in
            let service = network.add("a")
            #expect(await service.addUser("u", isDryRun: true).changed == 1)
            #expect(await network.add("b", users: false).addUser("u").refusal?.kind == .unavailable)
            await service.stop()
            #expect(await service.addUser("u").refusal?.kind == .unavailable)
            #expect(service.userCount == 0)
        }
    }
}
