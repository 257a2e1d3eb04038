import TestSupport
import Testing

@testable import Cluster
@testable import LocalBroker

/// `docs/internals/simulator.md` lists the environment variables that select seeds, profiles and scripts.
@Suite("A simulated cluster", RecoveryCoverage())
struct ClusterSimulationTests {
    private static var seeds: [UInt64] { Self.seeds(count: TestEnvironment.scaled(3, full: 100)) }

    private static func seeds(count: UInt64) -> [UInt64] {
        if let only = TestEnvironment.number("DUNLIN_SIMULATION_SEED") { return [only] }
        let first = TestEnvironment.number("DUNLIN_SIMULATION_FIRST") ?? 1
        let runs = TestEnvironment.number("DUNLIN_SIMULATION_RUNS") ?? count
        return Array(first..<first + max(1, runs))
    }

    private static var faultProfiles: [ClusterSimulation.FaultProfile] {
        guard let name = TestEnvironment.text("DUNLIN_SIMULATION_PROFILE") else {
            return ClusterSimulation.FaultProfile.allCases
        }
        return ClusterSimulation.FaultProfile(rawValue: name).map { [$0] } ?? []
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

    /// Runs a simulation and prints its findings. A finding with an accepted cause is printed only if its scope is
    /// `settled`, or in a survey or trace.
    ///
    /// - Returns: a failure to rerun with a trace. A survey records failures here instead, and returns nil.
    private static func run(_ simulation: ClusterSimulation, profile: String) -> String? {
        simulation.isSurvey = Self.isSurvey
        simulation.recordsTrace = Self.isTracing
        let failure = simulation.run()
        let name = "profile=\(profile) seed=\(simulation.seed)"
        if Self.isTracing { TestEnvironment.say("TRACE \(name)\n" + simulation.trace.joined(separator: "\n")) }
        let isVerbose = Self.isSurvey || Self.isTracing
        for finding in simulation.findings where finding.cause == nil || finding.scope == .settled || isVerbose {
            TestEnvironment.say("FINDING \(name) \(finding.line)")
        }
        guard Self.isSurvey else { return failure }
        if let failure { TestEnvironment.say("FINDING \(name) failure: \(failure)") }
        if failure != nil || simulation.findings.contains(where: \.isViolation) {
            Issue.record("DUNLIN_SIMULATION_SEED=\(simulation.seed) (\(profile)) failed")
        }
        return nil
    }

    /// Reruns a seed, and returns its trace with the logs of all nodes.
    private static func trace(
        _ seed: UInt64,
        _ profile: ClusterSimulation.FaultProfile,
        secondDeathAfter packets: Int? = nil,
        migratesAtDeath: Bool = false,
        script: ClusterSimulation.Script? = nil
    ) throws -> String {
        guard !Self.isTracing else { return "" }
        let simulation = try ClusterSimulation(
            seed: seed,
            profile: profile,
            secondDeathAfter: packets,
            migratesAtDeath: migratesAtDeath,
            script: script,
            recordsTrace: true
        )
        let wrong = simulation.run() ?? "nothing: only with SWIFT_DETERMINISTIC_HASHING=1 a seed replays exactly"
        return "\nThe same again, with the words of all nodes; it ended with: \(wrong)\n"
            + simulation.trace.suffix(10_000).joined(separator: "\n")
    }

    @Test(
        "two cluster simulations with the same seed produce the same trace",
        .enabled(if: TestEnvironment.text("SWIFT_DETERMINISTIC_HASHING") != nil, "the order of dictionaries is chance")
    )
    func replays() throws {
        let stories = try (0..<2).map { _ in
            let simulation = try ClusterSimulation(seed: 3, profile: .all, recordsTrace: true)
            _ = simulation.run()
            return simulation.trace
        }
        #expect(stories[0].count > 100 && stories[0] == stories[1])
    }

    @Test("a simulated cluster meets the delivery guarantees under random faults", arguments: Self.faultProfiles)
    func promises(profile: ClusterSimulation.FaultProfile) throws {
        var tally = Tally()
        var failures: [String] = []
        // In the full suite, the `pair` profile gets a third of all runs.
        let seeds = profile == .pair ? Self.seeds(count: TestEnvironment.scaled(3, full: 350)) : Self.seeds
        for seed in seeds where failures.count < 10 {
            let simulation = try ClusterSimulation(seed: seed, profile: profile)
            if let wrong = Self.run(simulation, profile: profile.rawValue) {
                failures.append("DUNLIN_SIMULATION_SEED=\(seed) (\(profile)): \(wrong)\(try Self.trace(seed, profile))")
            }
            tally.add(simulation)
        }
        for failure in failures { Issue.record("\(failure)") }
        TestEnvironment.say(tally.report(for: profile))
        #expect(tally.deliveries.checked > tally.deliveries.excused)
        #expect(profile != .pair || tally.recoveries.checked >= tally.runs)
        #expect(profile != .pair || tally.runs < 3 || 2 * tally.wills.checked >= tally.runs)
        #expect(profile != .machines || tally.runs < 10 || 4 * tally.missingMembers.checked >= tally.runs)
        #expect(tally.excesses(for: profile) == [])
    }

    @Test("with two replicas, no message is lost if the first replica node also dies at any point during a failover")
    func secondDeath() throws {
        // Each seed runs several hundred clusters.
        for seed in Self.seeds.prefix(max(1, Self.seeds.count / 100)) {
            for packets in stride(from: 1, to: .max, by: TestEnvironment.scaled(97, full: 1)) {
                let simulation = try ClusterSimulation(seed: seed, profile: .crashes, secondDeathAfter: packets)
                if let wrong = Self.run(simulation, profile: "secondDeath/\(packets)") {
                    let trace = try Self.trace(seed, .crashes, secondDeathAfter: packets)
                    Issue.record("DUNLIN_SIMULATION_SEED=\(seed) (after \(packets) packets): \(wrong)\(trace)")
                }
                guard simulation.broken == nil else { break }
                guard simulation.wasFailoverOver else { continue }
                #expect(packets > 10)
                break
            }
        }
    }

    @Test(
        "a subscriber that migrates while a publisher's node dies gets the publisher's will before its later messages"
    )
    func migratesAtDeath() throws {
        for seed in Self.seeds {
            let simulation = try ClusterSimulation(seed: seed, profile: .crashes, migratesAtDeath: true)
            guard let wrong = Self.run(simulation, profile: "movesAtDeath") else { continue }
            Issue.record(
                "DUNLIN_SIMULATION_SEED=\(seed): \(wrong)\(try Self.trace(seed, .crashes, migratesAtDeath: true))"
            )
            break
        }
    }

    @Test(
        "a simulated cluster meets the delivery guarantees in each scripted sequence of faults",
        arguments: Self.scripts
    )
    func scripted(script: ClusterSimulation.Script) throws {
        let share = script.isLong ? 100 : script == .deathAfterJoin ? 5 : 20
        // Nodes have storage with even seeds. The default tier runs only that configuration.
        let minimum = script.isLong ? 1 : 2
        let runsAll = Self.isSurvey && !script.isLong
        let count = runsAll ? Self.seeds.count : max(minimum, Self.seeds.count / share)
        let skipped = Self.seeds == [1, 2, 3] && count == 2 ? 1 : 0
        for seed in Self.seeds.prefix(count).dropFirst(skipped) {
            let simulation = try ClusterSimulation(seed: seed, profile: script.profile, script: script)
            guard let wrong = Self.run(simulation, profile: script.rawValue) else { continue }
            let trace = try Self.trace(seed, script.profile, script: script)
            Issue.record("DUNLIN_SIMULATION_SEED=\(seed): \(wrong)\(trace)")
            break
        }
    }

    @Test("a node that freezes during a tick does not report a change of the system clock")
    func longTick() throws {
        let simulation = try ClusterSimulation(seed: 1, profile: .pauses, shards: 1, recordsTrace: true)
        var trace: [String] = []
        simulation.time.plan(inMilliseconds: 700) { [unowned simulation] in
            guard let process = simulation.nodes[0].process else { return }
            process.shard.beginTick()
            process.loop.pausedUntil = simulation.time.now + 2_200_000_000
            simulation.time.plan(inMilliseconds: 2_100) {
                process.shard.watchClocks()
                trace = simulation.trace
            }
        }
        _ = simulation.run()
        #expect(!trace.isEmpty && !trace.contains { $0.contains("system clock changed") })
    }

}
