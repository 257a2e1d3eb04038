import NIOCore

extension ClusterService {
    /// How long members must differ before the check reports the difference.
    private static let gracePeriod = TimeAmount.seconds(2)
    private static let responseTimeout = TimeAmount.seconds(1)
    private static let pause = Duration.milliseconds(100)

    /// Compares the state that all members share, repeatedly, until nothing differs or two seconds have passed. Changes
    /// in flight make members differ briefly.
    package func check() async -> ClusterCheck {
        let deadline = NIODeadline.now() + Self.gracePeriod
        var check = ClusterCheck()
        while true {
            // The call fails only if the link loop has shut down, and then there are no links.
            let responses = try? await self.loop.flatSubmit {
                self.state.value.requests.gatherReports(within: Self.responseTimeout)
            }.get()
            check.add(responses ?? [])
            guard !check.findings.isEmpty, NIODeadline.now() < deadline else { return check }
            // Let changes in flight arrive, because every round asks all members. The sleep fails only if the task is
            // cancelled, which ends the check.
            guard (try? await Task.sleep(for: Self.pause)) != nil else { return check }
        }
    }
}
