import LocalBroker
import NIOCore

/// Hands clients' claims from all loops to the link loop.
final class ClaimForwarder: SessionClaims {
    private let shell: NIOLoopBound<MigrationShell>

    init(_ shell: NIOLoopBound<MigrationShell>) {
        self.shell = shell
    }

    func claim(_ claim: SessionClaim) {
        self.shell.eventLoop.execute { self.shell.value.onClaim(claim) }
    }
}
