import Logging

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

/// The notification protocol of systemd, with which `systemctl start` waits until the node accepts clients.
enum ServiceNotification {
    /// Does nothing unless a service manager has asked for the notification.
    static func sendReady(logger: Logger) {
        guard let path: String = ProcessInfo.processInfo.environment["NOTIFY_SOCKET"], !path.isEmpty else { return }
        guard !Self.send("READY=1", to: path) else { return }
        logger.warning(
            "cannot notify the service manager that the node is ready",
            metadata: ["socket": "\(path)", "reason": "\(String(cString: strerror(errno)))"]
        )
    }

    /// Keeps the service manager from killing a node whose shutdown makes progress. Runs until the task is cancelled.
    static func extendTimeout(while isProgressing: () async -> Bool) async {
        guard let path = ProcessInfo.processInfo.environment["NOTIFY_SOCKET"], !path.isEmpty else { return }
        // Each extension expires, so it is renewed periodically.
        // Sleeping fails only on cancellation, and a socket that does not work was reported at startup.
        while (try? await Task.sleep(for: .seconds(1))) != nil {
            if await isProgressing() { _ = Self.send("EXTEND_TIMEOUT_USEC=30000000", to: path) }
        }
    }

    /// - Returns: false with `errno` set if it fails.
    static func send(_ message: String, to path: String) -> Bool {
        #if os(Linux)
        var address = sockaddr_un()
        address.sun_family = sa_family_t(AF_UNIX)
        // A leading @ stands for the null byte of an abstract address, whose length must be exact.
        let name: [UInt8] = path.hasPrefix("@") ? [0] + path.utf8.dropFirst() : Array(path.utf8)
        guard name.count < MemoryLayout.size(ofValue: address.sun_path) else {
            errno = ENAMETOOLONG
            return false
        }
        let length = socklen_t(MemoryLayout<sa_family_t>.size + name.count)
        // The name fits, as checked above.
        withUnsafeMutableBytes(of: &address.sun_path) { $0.copyBytes(from: name) }
        let descriptor: CInt = socket(AF_UNIX, CInt(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else { return false }
        defer { close(descriptor) }
        // The socket API takes every kind of address as a `sockaddr` with a length.
        return withUnsafePointer(to: &address) { (pointer: UnsafePointer<sockaddr_un>) -> Bool in
            let generic: UnsafePointer<sockaddr> = UnsafeRawPointer(pointer).assumingMemoryBound(to: sockaddr.self)
            return sendto(descriptor, message, message.utf8.count, 0, generic, length) >= 0
        }
        #else
        return true
        #endif
    }
}
