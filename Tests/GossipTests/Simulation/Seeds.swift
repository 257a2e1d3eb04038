import TestSupport

/// Chooses the seeds with which a simulation runs.
///
/// `DUNLIN_SIMULATION_RUNS` sets how many seeds each scenario runs with, `DUNLIN_SIMULATION_SEED` runs one seed alone.
enum Seeds {
    private static let only = TestEnvironment.number("DUNLIN_SIMULATION_SEED")

    static func first(_ count: Int) -> [UInt64] {
        if let only { return [only] }
        let runs = TestEnvironment.scaled(count / 8, full: count)
        return Array(1...max(1, TestEnvironment.number("DUNLIN_SIMULATION_RUNS") ?? UInt64(runs)))
    }

    /// The environment setting that reproduces a run.
    static func replay(_ seed: UInt64) -> String { "DUNLIN_SIMULATION_SEED=\(seed)" }
}
