import LocalBroker
import Logging
import NIOCore
import NIOPosix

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

/// A node's control socket. It has its own thread, so that it responds even if the broker is busy, and its requests
/// delay nothing else.
package final class ControlServer: Sendable {
    /// Where to create the socket.
    package enum Place: Equatable {
        /// In the first of these folders that works.
        case folders([ControlDirectory])
        case folder(ControlDirectory)
        case path(String)
    }

    package let path: String
    private let group: MultiThreadedEventLoopGroup
    private let channel: any Channel
    private let admission: ControlAdmission

    private init(path: String, group: MultiThreadedEventLoopGroup, channel: any Channel, admission: ControlAdmission) {
        self.path = path
        self.group = group
        self.channel = channel
        self.admission = admission
    }

    /// Opens the socket.
    ///
    /// - Parameter name: distinguishes the nodes in one folder: an address that no other running node of this host has.
    package static func start(
        at place: Place,
        name: String,
        router: ControlRouter,
        times: ControlAdmission.Times = .init()
    ) async throws -> ControlServer {
        let path = try Self.findPlace(place, name: name)
        let group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
        do {
            let admission = ControlAdmission(router: router, times: times, loop: group.next())
            let channel = try await Self.listen(at: path, group: group, admission: admission)
            return ControlServer(path: path, group: group, channel: channel, admission: admission)
        } catch {
            // This fails only if the group is shut down already.
            try? await group.shutdownGracefully()
            throw error as? ControlFailure ?? ControlFailure("\(path): \(Self.reason(error))")
        }
    }

    /// Closes the socket. Requests in progress get half a second to finish.
    package func stop() async {
        unlink(self.path)
        // Closing fails only if the channel is already closed, and sleeping only if the task is cancelled.
        try? await self.channel.close().get()
        for _ in 0..<50 where await !self.admission.isIdle { try? await Task.sleep(for: .milliseconds(10)) }
        try? await self.group.shutdownGracefully()
    }

    // MARK: The socket's location

    /// Checks whether a socket could be opened at the configured place. Changes nothing.
    ///
    /// - Parameter isPassedOn: whether the process that now uses a path will exit before this node starts.
    package static func check(_ place: Place, isPassedOn: (String) -> Bool) throws(ControlFailure) {
        switch place {
        case .path(let path):
            if !isPassedOn(path) { _ = try Self.findPlace(place, name: "") }
            let folder = path[..<(path.lastIndex(of: "/") ?? path.startIndex)]
            guard access("\(folder)/", W_OK | X_OK) == 0 else { throw ControlFailure("\(path): \(SocketError.last)") }
        case .folder(let folder): try folder.check(userID: geteuid())
        // A node can start even if none of the default folders is usable.
        case .folders: break
        }
    }

    private static func findPlace(_ place: Place, name: String) throws(ControlFailure) -> String {
        switch place {
        case .path(let path):
            switch LocalSocket.occupant(of: path) {
            case .nobody, .dead: return path
            case .live: throw ControlFailure("\(path): the socket is in use by another process")
            case .unknown(let reason): throw ControlFailure("\(path): \(reason); remove it or choose another path")
            }
        case .folder(let folder): return try Self.findPlace(folder, name)
        case .folders(let folders):
            var reasons: [String] = []
            for folder in folders {
                do throws(ControlFailure) {
                    return try Self.findPlace(folder, name)
                } catch {
                    reasons.append("\(error)")
                }
            }
            throw ControlFailure(reasons.joined(separator: "; "))
        }
    }

    private static func findPlace(_ folder: ControlDirectory, _ name: String) throws(ControlFailure) -> String {
        try folder.prepare(userID: geteuid())
        // Remove sockets that killed nodes have left, so that these do not pile up.
        for path in folder.sockets where LocalSocket.occupant(of: path) == .dead { unlink(path) }
        var path = folder.socket(name)
        switch LocalSocket.occupant(of: path) {
        case .nobody, .dead: break
        // A node in another network namespace may have the same address.
        case .live, .unknown: path = folder.socket("\(name)-\(getpid())")
        }
        guard path.utf8.count <= ControlDirectory.pathBytesMax else {
            throw ControlFailure("the socket path \(path) is longer than \(ControlDirectory.pathBytesMax) bytes")
        }
        return path
    }

    /// Creates the socket under a temporary name and renames it once it is listening, so that no other process mistakes
    /// it for an abandoned socket.
    private static func listen(
        at path: String,
        group: MultiThreadedEventLoopGroup,
        admission: ControlAdmission
    ) async throws -> any Channel {
        let folder = path[..<(path.lastIndex(of: "/") ?? path.startIndex)]
        let temporary = "\(folder)/.\(getpid())"
        guard temporary.utf8.count <= ControlDirectory.pathBytesMax else {
            throw ControlFailure("\(path): the directory path is too long; choose a shorter one")
        }
        unlink(temporary)
        let channel = try await ServerBootstrap(group: group)
            .serverChannelOption(.backlog, value: 16)
            .serverChannelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try AcceptPause.add(to: channel, leaving: .controlSocket, logger: Logger(label: "dunlin.control"))
                }
            }
            .childChannelOption(.maxMessagesPerRead, value: 1)
            .childChannelInitializer { admission.admit($0) }
            .bind(unixDomainSocketPath: temporary).get()
        do {
            // The client's credentials are checked too, so it is harmless that the mode is set only after binding.
            try FileManager.default.setAttributes([.posixPermissions: 0o600], ofItemAtPath: temporary)
            guard rename(temporary, path) == 0 else { throw SocketError.last }
        } catch {
            unlink(temporary)
            throw error
        }
        return channel
    }

    private static func reason(_ error: any Error) -> String {
        switch error {
        case let error as IOError: String(cString: strerror(error.errnoCode))
        case let error as SocketError: "\(error)"
        default: ControlDirectory.reason(error)
        }
    }
}
