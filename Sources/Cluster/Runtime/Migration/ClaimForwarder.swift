import LocalBroker
import NIOCore

/// Hands clients' claims from all loops to the link loop.
final class ClaimForwarder: SessionClaims {
    private let loop: any EventLoop
    private let shell: NIOLoopBound<MigrationShell>

    init(loop: any EventLoop, shell: NIOLoopBound<MigrationShell>) {
        self.loop = loop
        self.shell = shell
    }

    func claim(_ claim: SessionClaim) {
        self.loop.execute { self.shell.value.onClaim(claim) }
    }
}
