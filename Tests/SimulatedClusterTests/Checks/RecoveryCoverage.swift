import LocalBroker
import TestSupport
import Testing

/// With `DUNLIN_SIMULATION_COVERAGE=1`, fails a suite whose runs have missed a `RecoveryBranch`.
struct RecoveryCoverage: SuiteTrait, TestScoping {
    @concurrent
    func provideScope(
        for test: Test,
        testCase: Test.Case?,
        performing run: @concurrent @Sendable () async throws -> Void
    ) async throws {
        try await run()
        guard TestEnvironment.text("DUNLIN_SIMULATION_COVERAGE") == "1" else { return }
        for branch in RecoveryBranch.allCases {
            TestEnvironment.say("BRANCH \(branch) count=\(branch.count)")
            #expect(branch.count > 0, "no simulation reaches \(branch); write a script for it, or delete the branch")
        }
    }
}
