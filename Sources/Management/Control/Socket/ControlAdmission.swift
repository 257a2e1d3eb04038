package import NIOCore
import NIOPosix

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Admits a limited number of concurrent connections to the control socket, from the node's user and root only. Owned
/// by the socket's event loop.
package final class ControlAdmission: Sendable {
    package static let connectionsMax = 16

    /// The time limits for receiving the request, and for the whole exchange.
    package struct Times: Sendable {
        package var request = TimeAmount.seconds(5)
        package var all = TimeAmount.seconds(120)
    }

    private let loop: any EventLoop
    private let router: ControlRouter
    private let times: Times
    private let connections: NIOLoopBoundBox<Int>
    private let userID = geteuid()

    package init(router: ControlRouter, times: Times, loop: any EventLoop) {
        self.loop = loop
        self.router = router
        self.times = times
        self.connections = NIOLoopBoundBox.makeBoxSendingValue(0, eventLoop: loop)
    }

    /// Whether there is no connection. Also true if the loop is gone.
    package var isIdle: Bool {
        get async { (try? await self.loop.submit { self.connections.value == 0 }.get()) ?? true }
    }

    /// - Returns: a future whose failure closes the channel.
    package func admit(_ channel: any Channel) -> EventLoopFuture<Void> {
        self.peerUserID(channel).flatMapThrowing { peerUserID in
            let isAllowed = peerUserID.map { $0 == self.userID || $0 == 0 } ?? true
            guard isAllowed, self.connections.value < Self.connectionsMax else { throw ChannelError.ioOnClosedChannel }
            self.connections.value += 1
            try channel.pipeline.syncOperations.addHandler(
                ControlConnection(times: self.times) { line in
                    await self.router.respond(line)
                } onEnd: {
                    self.connections.value -= 1
                }
            )
        }
    }

    /// The client's user ID; nil if the system does not report it. Then only file permissions restrict access.
    private func peerUserID(_ channel: any Channel) -> EventLoopFuture<UInt32?> {
        #if os(Linux)
        guard let provider = channel as? any SocketOptionProvider else {
            return channel.eventLoop.makeFailedFuture(ChannelError.operationUnsupported)
        }
        return provider.unsafeGetSocketOption(level: .socket, name: .init(rawValue: SO_PEERCRED))
            .map { (peer: PeerCredentials) in peer.userID }
        #else
        return channel.eventLoop.makeSucceededFuture(nil)
        #endif
    }
}

/// Linux's `struct ucred`, which some C libraries declare only if a feature macro is defined.
private struct PeerCredentials: Sendable {
    var processID: Int32 = 0
    var userID: UInt32 = 0
    var groupID: UInt32 = 0
}
