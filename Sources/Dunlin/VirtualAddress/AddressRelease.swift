import Logging
import Support
import Synchronization

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Asks keepalived to give up the virtual address, through a file that it watches.
///
/// While the request lasts, the node also fails its readiness check. That moves the address a few seconds later if the
/// file cannot be written or keepalived does not watch it.
package final class AddressRelease: Sendable {
    /// The file that keepalived watches. It is in the data directory, because keepalived loses track of a directory
    /// that is removed and created again.
    package static let fileName: String = "release-address"

    private let path: String?
    private let logger: Logger
    private let phase: Mutex<(isReserved: Bool, isActive: Bool)> = Mutex((false, false))

    init(dataPath: String?, logger: Logger) {
        self.path = dataPath.map { "\($0)/\(Self.fileName)" }
        self.logger = logger
    }

    var isActive: Bool { self.phase.withLock(\.isActive) }

    /// - Returns: false if another release is in progress. Otherwise `clear` must follow.
    func reserve() -> Bool { self.phase.withLock { !exchange(&$0.isReserved, with: true) } }

    func request() {
        self.phase.withLock { $0.isActive = true }
        guard let path else { return }
        // The file is not synced, because the next start removes it anyway.
        let descriptor = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { return self.logger.warning("cannot create \(path): \(SystemCallError.last)") }
        Output.write("1\n", to: descriptor)
        close(descriptor)
    }

    func clear() {
        if let path { unlink(path) }
        self.phase.withLock { $0 = (false, false) }
    }
}
