#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The process's limit on open files, which include sockets.
package enum FileDescriptors {
    /// The current limit; nil for none.
    package static var limit: Int? {
        var limit = rlimit()
        guard getrlimit(Self.resource, &limit) == 0, limit.rlim_cur < Int32.max else { return nil }
        return Int(limit.rlim_cur)
    }

    /// Raises the soft limit to the hard limit. Many systems default to 1024 for the sake of very old programs.
    package static func raiseLimit() {
        var limit = rlimit()
        guard getrlimit(Self.resource, &limit) == 0 else { return }
        limit.rlim_cur = limit.rlim_max
        // If that is refused, the limit stays as it was.
        _ = setrlimit(Self.resource, &limit)
    }

    /// Whether this many files could be opened now.
    static func areAvailable(_ count: Int) -> Bool {
        let descriptors: [CInt] = (0..<count).map { _ in open("/", O_RDONLY | O_CLOEXEC) }
        let isShort: Bool = descriptors.last == -1 && (errno == EMFILE || errno == ENFILE)
        for descriptor in descriptors where descriptor >= 0 { close(descriptor) }
        return !isShort
    }

    #if canImport(Glibc)
    private static let resource = __rlimit_resource_t(RLIMIT_NOFILE.rawValue)
    #else
    private static let resource = RLIMIT_NOFILE
    #endif
}
