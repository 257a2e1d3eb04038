import ArgumentParser
import DunlinClient
import Protocol
import Support
import Synchronization
import UnixSignals

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Runs a client for one command, and converts its result to the exit status that mosquitto's commands use.
struct MessageRun {
    /// The exit status when `-W` expires.
    static let timeoutStatus = ExitCode(27)

    private final class Timer: Sendable {
        let isOver = Atomic(false)
    }

    var configuration: MQTTClientConfiguration
    var isQuiet: Bool
    /// How long the command may take, in seconds; nil for no limit.
    var timeout: Int?

    /// - Throws: the exit status, unless it is 0. The reason was printed.
    func callAsFunction(_ body: (MQTTClient) async throws -> Void) async throws {
        // A closed output pipe is detected when a write fails.
        signal(SIGPIPE, SIG_IGN)
        let timer = Timer()
        var tasks: [Task<Void, Never>] = []
        defer { for task in tasks { task.cancel() } }
        var client: MQTTClient?
        do {
            try await MQTTClient.withClient(self.configuration) { running in
                client = running
                tasks = [Self.endOnSignals(running)]
                if let timeout { tasks.append(Self.end(running, after: timeout, timer)) }
                do {
                    try await withTaskExecutorPreference(running.executor) { try await body(running) }
                } catch let error as MQTTError where error.code == .ended {
                    // The client was stopped on request. If it failed instead, `withClient` throws the cause.
                }
            }
        } catch let error as MQTTError {
            self.report(error.description)
            throw self.status(error, wasConnected: client.map { $0.statistics.connections > 0 } ?? false)
        }
        if timer.isOver.load(ordering: .relaxed) {
            self.report("timed out after \(self.timeout ?? 0) s (-W)")
            throw Self.timeoutStatus
        }
    }

    func report(_ text: String) {
        if !self.isQuiet { Output.write("Error: \(text)\n", to: STDERR_FILENO) }
    }

    /// The CONNACK code of a refused first connection, as numbered by the configured version; 1 for any other error.
    private func status(_ error: MQTTError, wasConnected: Bool) -> ExitCode {
        guard !wasConnected, let reason = error.reason else { return .failure }
        return ExitCode(Int32(self.configuration.version == .v5 ? reason.rawValue : reason.connectReturnCode))
    }

    // As with mosquitto, the will is published if a signal or the timeout ends the command.

    private static func endOnSignals(_ client: MQTTClient) -> Task<Void, Never> {
        Task {
            for await _ in await UnixSignalsSequence(trapping: .sigint, .sigterm) { client.stop(publishesWill: true) }
        }
    }

    private static func end(_ client: MQTTClient, after seconds: Int, _ timer: Timer) -> Task<Void, Never> {
        Task {
            guard (try? await Task.sleep(for: .seconds(seconds))) != nil else { return }
            timer.isOver.store(true, ordering: .relaxed)
            client.stop(publishesWill: true)
        }
    }
}
