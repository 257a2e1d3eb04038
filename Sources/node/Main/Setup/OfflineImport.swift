import Dispatch
import Dunlin
import DunlinAdminCommands
import DunlinControl
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Imports mosquitto's data into a node that opens no listener, bridge or cluster link.
struct OfflineImport {
    let data: MosquittoData
    /// Further options of `node import`.
    let options: [String]
    let log: LogStream

    /// - Parameters:
    ///   - isDryRun: only count, in an empty temporary data directory.
    ///   - settings: returns the node's settings with these flags added.
    func run(isDryRun: Bool, _ settings: ([String]) throws -> Settings) async throws {
        let folder: String = "/tmp/dunlin-import-\(String(UInt64.random(in: 0...UInt64.max), radix: 36))"
        guard mkdir(folder, 0o700) == 0 else { throw SetupError("cannot create \(folder): \(SystemCallError.last)") }
        // A failure to remove the folder is harmless, because it contains none of the imported data.
        defer { try? FileManager.default.removeItem(atPath: folder) }
        let socket: String = "\(folder)/control"
        let settings: Settings = try settings(
            ["--control-socket", socket, "--gossip-port", "off"] + (isDryRun ? ["--data", "\(folder)/data"] : [])
        )
        try settings.requireNoProblems()
        let process = NodeProcess(settings, stopping: StopSignals(log: self.log), log: self.log)
        try await Node.reporting(self.log) {
            if settings.lacksListeners { throw NodeError.noListeners }
            try await process.check()
            let node: ClusterNode = try await ClusterNode.open(
                process.configurationWithHTTPAccess(),
                bindsListeners: false
            )
            var control: ControlServer?
            var failure: (any Error)?
            do {
                let reloader = NodeReloader(node, settings, log: self.log, logger: process.logger)
                control = try await process.startControl(node, nil, reloader)
                try await withCheckedThrowingContinuation { (continuation: CheckedContinuation<Void, any Error>) in
                    // This blocks, so it must not take one of the node's threads.
                    DispatchQueue(label: "dunlin.import").async { [data, options] in
                        continuation.resume(
                            with: Result { try data.send(toSocket: socket, options: options, isDryRun: isDryRun) }
                        )
                    }
                }
            } catch {
                failure = error
            }
            await control?.stop()
            await node.stop()
            if let failure { throw failure }
        }
    }
}
