import DunlinControl
import NIOCore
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

/// The nodes of the demo and their temporary directory, neither of which outlives this process.
final class DemoCluster {
    private static let startSecondsMax: Int64 = 60

    let directory: String
    let nodes: [DemoNode]
    private let processHook: ExitHook
    private let directoryHook: ExitHook

    init(count: Int) throws(DemoError) {
        self.processHook = try ExitHook.killingGroup()
        let directory = try Self.createDirectory()
        do throws(DemoError) {
            self.directoryHook = try ExitHook.removing(directory: directory)
        } catch {
            rmdir(directory)
            throw error
        }
        self.directory = directory
        self.nodes = (1...count).map { DemoNode(name: "n\($0)", directory: directory) }
    }

    private static func createDirectory() throws(DemoError) -> String {
        let name = "/dunlin-demo-XXXXXX"
        var parent = ProcessInfo.processInfo.environment["TMPDIR"] ?? ""
        // The path of a control socket must be absolute and short.
        if !parent.hasPrefix("/") || "\(parent)\(name)/n1.sock".utf8.count > ControlDirectory.pathBytesMax {
            parent = "/tmp"
        }
        var template = Array((parent + name).utf8CString)
        guard mkdtemp(&template) != nil else {
            throw DemoError("cannot create a directory in \(parent) (set TMPDIR to choose another)", number: errno)
        }
        return String(decoding: template.dropLast().map { UInt8(truncatingIfNeeded: $0) }, as: UTF8.self)
    }

    /// Starts all nodes, and returns when any one of them can be killed without losing a message.
    func start() throws(DemoError) {
        let deadline = NIODeadline.now() + .seconds(Self.startSecondsMax)
        // The system chooses the ports, so the other nodes can join only when the first has reported its own.
        for batch in [self.nodes.prefix(1), self.nodes.dropFirst()] {
            for node in batch { try self.start(node) }
            try self.wait(until: deadline) {
                batch.first { !$0.isReady }.map { "\($0.name) is not ready:\n\($0.logTail)" }
            }
        }
        try self.wait(until: deadline) { self.differences() }
    }

    /// Starts or restarts a node, without waiting for it.
    func start(_ node: DemoNode) throws(DemoError) {
        let seeds = self.nodes.filter { $0 !== node && !$0.ports.isEmpty }.map { $0.address("gossip") }
        // The directory must not be removed while a node can still create files in it.
        try node.start(joining: seeds, group: self.processHook.group, holding: self.directoryHook.descriptor)
    }

    /// - Parameter obstacle: returns the reason to keep waiting, or nil.
    private func wait(until deadline: NIODeadline, for obstacle: () -> String?) throws(DemoError) {
        while let reason = obstacle() {
            guard NIODeadline.now() < deadline else {
                throw DemoError("the cluster did not form within \(Self.startSecondsMax) s; \(reason)")
            }
            if let number = DemoSignals.pause() {
                throw DemoError("interrupted before the cluster was ready", status: 128 + number)
            }
            for node in self.nodes {
                guard let status = node.poll() else { continue }
                throw DemoError("\(node.name) exited with status \(status) during startup:\n\(node.logTail)")
            }
        }
    }

    /// Returns nil if all nodes are members and their replicas are in sync, and otherwise the reason.
    private func differences() -> String? {
        do throws(ControlFailure) {
            let check = try self.nodes[0].control.send(CheckRequest())
            return check.isEqual && check.members.good == self.nodes.count ? nil : "the check reports:\n\(check.text)"
        } catch {
            return "\(error)"
        }
    }

    func report() throws(DemoError) -> DemoReport {
        DemoReport(
            nodes: self.nodes.map(DemoReport.Node.init),
            console: try self.loginLink(),
            directory: self.directory
        )
    }

    /// A login link for the web console of the last running node, because people tend to kill the first.
    func loginLink() throws(DemoError) -> String {
        guard let node = self.nodes.last(where: \.isReady) else { throw DemoError("no node is running") }
        do throws(ControlFailure) {
            return try node.control.send(ConsoleLinkRequest()).address
        } catch {
            throw DemoError("\(error)")
        }
    }

    /// Reaps the nodes that have exited, so that a test that waits for a process ID to disappear can continue.
    func reportExits() {
        for node in self.nodes {
            guard let status = node.poll() else { continue }
            Output.write("\(node.name) exited with status \(status).\n", to: STDERR_FILENO)
        }
    }

    /// Kills the nodes and deletes their data.
    func remove() {
        for node in self.nodes { node.kill() }
        self.processHook.terminate()
        try? FileManager.default.removeItem(atPath: self.directory)
        self.directoryHook.terminate()
    }
}
