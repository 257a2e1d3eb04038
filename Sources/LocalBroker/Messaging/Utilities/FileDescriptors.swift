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
    static func areAvailable(_ count: Int) -> Bool { self.unusedCount(upTo: count) == count }

    /// How many more files the process may open, or `wanted` if that is less. The count itself opens no file.
    static func unusedCount(upTo wanted: Int) -> Int {
        guard var end = self.limit else { return wanted }
        var count = 0
        // The system assigns the lowest unused number, so a search from the limit downwards normally ends at once.
        while end > 0, count < wanted {
            let start = max(0, end - 256)
            var requests = (start..<end).map { pollfd(fd: CInt($0), events: Int16(POLLIN), revents: 0) }
            if poll(&requests, nfds_t(requests.count), 0) > 0 {
                count += requests.count { $0.revents & Int16(POLLNVAL) != 0 }
            }
            end = start
        }
        return min(count, wanted)
    }

    #if canImport(Glibc)
    private static let resource = __rlimit_resource_t(RLIMIT_NOFILE.rawValue)
    #else
    private static let resource = RLIMIT_NOFILE
    #endif
}
