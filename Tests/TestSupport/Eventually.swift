// The Testing module is unavailable with a static standard library, and such builds do not need this file.
#if canImport(Testing)
package import Testing

/// Polls a condition every millisecond, and returns whether it held before the timeout.
package func eventually(
    within seconds: Int = 60,
    _ condition: () async throws -> Bool
) async throws -> Bool {
    let deadline = ContinuousClock.now + .seconds(seconds)
    while true {
        // Check the condition first, even if the deadline passed while this task was not scheduled.
        if try await condition() { return true }
        guard ContinuousClock.now < deadline else { return false }
        try await Task.sleep(for: .milliseconds(1))
    }
}

/// Waits until a condition holds. On a timeout, it records `what` as an issue at the caller's line.
package func eventually(
    within seconds: Int = 60,
    _ what: Comment,
    sourceLocation: SourceLocation = #_sourceLocation,
    _ condition: () async throws -> Bool
) async throws {
    if try await !eventually(within: seconds, condition) { Issue.record(what, sourceLocation: sourceLocation) }
}
#endif
