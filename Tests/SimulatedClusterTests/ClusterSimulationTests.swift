import TestSupport
import Testing

@testable import Cluster
@testable import LocalBroker

/// `DUNLIN_SIMULATION_RUNS` sets how many seeds each kind of weather runs with, `DUNLIN_SIMULATION_FIRST` the first one.
/// `DUNLIN_SIMULATION_SEED` runs one alone and prints its trace, `DUNLIN_SIMULATION_WEATHER` leaves out the other weathers.
/// `DUNLIN_SIMULATION_SCRIPT` selects one script.
/// `DUNLIN_SIMULATION_SURVEY=1` lists the findings of all seeds, without reruns or traces.
/// `DUNLIN_SIMULATION_ADAPTIVE=0` uses fixed timing and one shard, as the pinned seeds do.
/// `DUNLIN_SIMULATION_SHARDS` sets the shard count of all nodes in other runs.
@Suite("A simulated cluster")
struct ClusterSimulationTests {
    private static var seeds: [UInt64] {
        if let only = TestEnvironment.number("DUNLIN_SIMULATION_SEED") { return [only] }
        let first = TestEnvironment.number("DUNLIN_SIMULATION_FIRST") ?? 1
        let runs = TestEnvironment.number("DUNLIN_SIMULATION_RUNS") ?? TestEnvironment.scaled(3, full: 100)
        return Array(first..<first + max(1, runs))
    }

    private static var weathers: [ClusterSimulation.Weather] {
        guard let name = TestEnvironment.text("DUNLIN_SIMULATION_WEATHER") else {
            return ClusterSimulation.Weather.allCases
        }
        return ClusterSimulation.Weather(rawValue: name).map { [$0] } ?? []
    }

    private static var scripts: [ClusterSimulation.Script] {
        guard let name = TestEnvironment.text("DUNLIN_SIMULATION_SCRIPT") else {
            return ClusterSimulation.Script.allCases.filter { TestEnvironment.isFull || !$0.isLong }
        }
        guard let script = ClusterSimulation.Script(rawValue: name) else {
            fatalError("DUNLIN_SIMULATION_SCRIPT=\(name) is not a case of ClusterSimulation.Script")
        }
        return [script]
    }

    private static var isSurvey: Bool { TestEnvironment.text("DUNLIN_SIMULATION_SURVEY") == "1" }
    private static var isTracing: Bool { TestEnvironment.number("DUNLIN_SIMULATION_SEED") != nil }

    /// Runs a simulation and prints its findings. Those with a cause are printed only in a survey or with a trace.
    ///
    /// - Returns: a failure to rerun with a trace. A survey records failures here instead, and returns nil.
    private static func run(_ simulation: ClusterSimulation, profile: String) -> String? {
        simulation.isSurvey = Self.isSurvey
        simulation.isTelling = Self.isTracing
        let failure = simulation.run()
        let name = "profile=\(profile) seed=\(simulation.seed)"
        if Self.isTracing { TestEnvironment.say("TRACE \(name)\n" + simulation.story.joined(separator: "\n")) }
        for finding in simulation.findings where finding.cause == nil || Self.isSurvey || Self.isTracing {
            TestEnvironment.say("FINDING \(name) \(finding.line)")
        }
        guard Self.isSurvey else { return failure }
        if let failure { TestEnvironment.say("FINDING \(name) failure: \(failure)") }
        if failure != nil || simulation.findings.contains(where: \.isViolation) {
            Issue.record("DUNLIN_SIMULATION_SEED=\(simulation.seed) (\(profile)) failed")
        }
        return nil
    }

    /// Runs a seed again, with words.
    private static func story(
        _ seed: UInt64,
        _ weather: ClusterSimulation.Weather,
        secondDeathAfter packets: Int? = nil,
        movesAtDeath: Bool = false,
        script: ClusterSimulation.Script? = nil
    ) throws -> String {
        guard !Self.isTracing else { return "" }
        let simulation = try ClusterSimulation(
            seed: seed,
            weather: weather,
            secondDeathAfter: packets,
            movesAtDeath: movesAtDeath,
            script: script,
            isTelling: true
        )
        let wrong = simulation.run() ?? "nothing: only with SWIFT_DETERMINISTIC_HASHING=1 a seed replays exactly"
        return "\nThe same again, with the words of all nodes; it ended with: \(wrong)\n"
            + simulation.story.suffix(10_000).joined(separator: "\n")
    }

    @Test(
        "a seed tells the same story again",
        .enabled(if: TestEnvironment.text("SWIFT_DETERMINISTIC_HASHING") != nil, "the order of dictionaries is chance")
    )
    func replays() throws {
        let stories = try (0..<2).map { _ in
            let simulation = try ClusterSimulation(seed: 3, weather: .all, isTelling: true)
            _ = simulation.run()
            return simulation.story
        }
        #expect(stories[0].count > 100 && stories[0] == stories[1])
    }

    @Test("what clients are promised is kept", arguments: Self.weathers)
    func promises(weather: ClusterSimulation.Weather) throws {
        var (checked, excused) = (0, 0)
        var failures: [String] = []
        var counts: [String: Int] = [:]
        for seed in Self.seeds where failures.count < 10 {
            // `RegressionSeedTests` runs these as known failures.
            if !Self.isSurvey, !Self.isTracing, RegressionSeedTests.unfixed.contains(where: { $0 == (seed, weather) }) {
                continue
            }
            let simulation = try ClusterSimulation(seed: seed, weather: weather)
            if let wrong = Self.run(simulation, profile: weather.rawValue) {
                failures.append("DUNLIN_SIMULATION_SEED=\(seed) (\(weather)): \(wrong)\(try Self.story(seed, weather))")
            }
            checked += simulation.deliveries.checked
            excused += simulation.deliveries.excused
            for finding in simulation.findings { counts[finding.label, default: 0] += 1 }
        }
        for label in counts.keys.sorted() where Self.isSurvey {
            TestEnvironment.say("TOTAL profile=\(weather.rawValue) \(label) count=\(counts[label, default: 0])")
        }
        for failure in failures { Issue.record("\(failure)") }
        TestEnvironment.say("DELIVERIES profile=\(weather.rawValue) checked=\(checked) excused=\(excused)")
        #expect(checked > excused)
    }

    @Test("with two backups nothing is lost, after whichever packet of a failover the first one dies")
    func secondDeath() throws {
        // Each seed makes some hundred clusters.
        for seed in Self.seeds.prefix(max(1, Self.seeds.count / 100)) {
            for packets in stride(from: 1, to: .max, by: TestEnvironment.scaled(97, full: 1)) {
                let simulation = try ClusterSimulation(seed: seed, weather: .crashes, secondDeathAfter: packets)
                if let wrong = Self.run(simulation, profile: "secondDeath/\(packets)") {
                    let story = try Self.story(seed, .crashes, secondDeathAfter: packets)
                    Issue.record("DUNLIN_SIMULATION_SEED=\(seed) (after \(packets) packets): \(wrong)\(story)")
                }
                guard simulation.broken == nil else { break }
                guard simulation.wasSuccessionOver else { continue }
                #expect(packets > 10)
                break
            }
        }
    }

    @Test("sessions that move while a node dies get the wills of its clients, before their next messages")
    func movesAtDeath() throws {
        for seed in Self.seeds {
            let simulation = try ClusterSimulation(seed: seed, weather: .crashes, movesAtDeath: true)
            guard let wrong = Self.run(simulation, profile: "movesAtDeath") else { continue }
            Issue.record(
                "DUNLIN_SIMULATION_SEED=\(seed): \(wrong)\(try Self.story(seed, .crashes, movesAtDeath: true))"
            )
            break
        }
    }

    @Test("nothing is lost where faults come at the worst moment", arguments: Self.scripts)
    func scripted(script: ClusterSimulation.Script) throws {
        let share = script.isLong ? 100 : script == .deathAfterJoin ? 5 : 20
        // Nodes have storage with even seeds. The default tier runs only that configuration.
        let minimum = script.isLong ? 1 : 2
        let runsAll = Self.isSurvey && !script.isLong
        let count = runsAll ? Self.seeds.count : max(minimum, Self.seeds.count / share)
        let skipped = Self.seeds == [1, 2, 3] && count == 2 ? 1 : 0
        for seed in Self.seeds.prefix(count).dropFirst(skipped) {
            let simulation = try ClusterSimulation(seed: seed, weather: script.weather, script: script)
            guard let wrong = Self.run(simulation, profile: script.rawValue) else { continue }
            let story = try Self.story(seed, script.weather, script: script)
            Issue.record("DUNLIN_SIMULATION_SEED=\(seed): \(wrong)\(story)")
            break
        }
    }

    @Test(
        "a stand-in first hears which of its sessions other nodes have",
        .enabled(if: TestEnvironment.text("SWIFT_DETERMINISTIC_HASHING") != nil, "the order of dictionaries is chance"),
        // Its owner is proven dead while it opens; a peer's table comes before the list of sessions.
        arguments: [68, 78] as [UInt64]
    )
    func movedSessions(seed: UInt64) throws {
        #expect(
            try ClusterSimulation(seed: seed, weather: .crashes, script: .movedMember, adaptsToLoad: false).run() == nil
        )
    }

    @Test("a node that stops in the middle of its work does not take that for a clock that was set")
    func longTick() throws {
        let simulation = try ClusterSimulation(seed: 1, weather: .pauses, shards: 1, isTelling: true)
        var story: [String] = []
        simulation.time.plan(inMilliseconds: 700) { [unowned simulation] in
            guard let process = simulation.nodes[0].process else { return }
            process.shard.beginTick()
            process.loop.pausedUntil = simulation.time.now + 2_200_000_000
            simulation.time.plan(inMilliseconds: 2_100) {
                process.shard.watchClocks()
                story = simulation.story
            }
        }
        _ = simulation.run()
        #expect(!story.isEmpty && !story.contains { $0.contains("system clock changed") })
    }

    static let rareCourses: [(UInt64, ClusterSimulation.Weather)] = [
        // A publisher moves with an open receipt, and its new node dies.
        (37, .crashes),
        // A session leaves a node and is given back to it before it dies.
        (441, .crashes),
        // A node dies just after a session has come to it, or has left it.
        (789, .crashes), (1769, .crashes),
        // The dead node's clock is ahead of its backup's, which retains something that expires.
        (1237, .all),
        // Two sessions become one while their client's connection ends, and it goes to a third node.
        (1536, .pauses),
        // A node is back before a third one has heard that its sessions were taken over.
        (1689, .all),
        // A session moves to a node that has just started and has not met the publisher's node.
        (1417, .all), (1814, .all),
        // A session leaves a node that has just started and has not met the publisher's node.
        (1173, .crashes),
        // A straggler's rest comes to a node that the session has left again, behind the straggler's marker.
        (175, .pauses), (386, .pauses),
        // A node that lives is taken for dead while messages for share groups are on their way there, or wait there.
        (1034, .pauses), (1275, .pauses),
        // Clients reconnect to a node that was frozen, while its partner still has their postponed wills.
        (245, .pauses),
        // A session returns to a node whose claim was held, and that node fails.
        (381, .crashes),
        // The node that adopted a session fails while the original is still in use.
        (266, .all),
        // A QoS 0 message arrives while a will waits in the subscriber's queue.
        (38, .all), (105, .links),
        // A client's claim crosses a merge, or the source takes back a session that has arrived.
        (106, .all), (239, .all),
        // Two replicas are promoted, and a restarted node must choose between them.
        (57, .all),
        // A marker arrives before the link in the other direction is up.
        (168, .pauses),
        // An isolated node misses a failover, because the adopting node restarts.
        (138, .outages),
        // A share group's only member migrates while the publisher's node is unreachable.
        (448, .pauses),
    ]

    @Test(
        "rare courses of events do no harm",
        .enabled(if: TestEnvironment.text("SWIFT_DETERMINISTIC_HASHING") != nil, "the order of dictionaries is chance"),
        arguments: Self.rareCourses.prefix(TestEnvironment.scaled(6, full: .max))
    )
    func rare(seed: UInt64, weather: ClusterSimulation.Weather) throws {
        #expect(try ClusterSimulation(seed: seed, weather: weather, adaptsToLoad: false).run() == nil)
    }

    @Test(
        "a backlog reaches a migrated session, possibly out of order, although one of its nodes stops or fails",
        .enabled(if: TestEnvironment.text("SWIFT_DETERMINISTIC_HASHING") != nil, "seeds need deterministic hashing"),
        arguments: [(336, .outages), (450, .outages), (423, .all)] as [(UInt64, ClusterSimulation.Weather)]
    )
    func brokenMigrationPath(seed: UInt64, weather: ClusterSimulation.Weather) throws {
        let simulation = try ClusterSimulation(seed: seed, weather: weather, adaptsToLoad: false)
        simulation.isSurvey = true
        #expect(simulation.run() == nil)
        let violations: [String] = simulation.findings.filter(\.isViolation).map(\.line)
        #expect(violations.isEmpty)
    }
}
