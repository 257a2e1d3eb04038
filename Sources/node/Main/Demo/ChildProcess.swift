#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A process that this one has started, with default signal handling.
struct ChildProcess {
    enum State: Equatable {
        case running
        /// A signal has suspended the process since the last poll.
        case suspended
        /// The status is that of a shell: 128 plus the signal's number if a signal ended the process.
        case exited(status: CInt)
    }

    let id: pid_t

    /// - Parameter group: the process group to join, or 0 for a new one.
    /// - Parameter descriptors: pairs of a descriptor of this process and its number in the child, applied in order.
    init(
        _ words: [String],
        environment: [String: String],
        group: pid_t,
        descriptors: [(own: CInt, child: CInt)] = []
    ) throws(DemoError) {
        // The system call needs arrays of C strings, which are freed when it has returned.
        let arguments = words.map { strdup($0) } + [nil]
        let variables = environment.map { strdup("\($0)=\($1)") } + [nil]
        defer { for pointer in arguments + variables { free(pointer) } }
        #if canImport(Glibc)
        var (actions, attributes) = (posix_spawn_file_actions_t(), posix_spawnattr_t())
        #else
        var (actions, attributes): (posix_spawn_file_actions_t?, posix_spawnattr_t?) = (nil, nil)
        #endif
        posix_spawn_file_actions_init(&actions)
        posix_spawnattr_init(&attributes)
        defer {
            posix_spawn_file_actions_destroy(&actions)
            posix_spawnattr_destroy(&attributes)
        }
        for (own, child) in descriptors { posix_spawn_file_actions_adddup2(&actions, own, child) }
        var signals = sigset_t()
        sigemptyset(&signals)
        posix_spawnattr_setsigmask(&attributes, &signals)
        sigfillset(&signals)
        posix_spawnattr_setsigdefault(&attributes, &signals)
        posix_spawnattr_setpgroup(&attributes, group)
        let flags = POSIX_SPAWN_SETPGROUP | POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF
        posix_spawnattr_setflags(&attributes, Int16(flags))
        var id: pid_t = 0
        let result = posix_spawnp(&id, words[0], &actions, &attributes, arguments, variables)
        guard result == 0 else {
            throw DemoError("cannot run '\(words[0])'", number: result, status: result == ENOENT ? 127 : 126)
        }
        self.id = id
    }

    /// After this has returned `exited`, the process ID is free for reuse and this value must be discarded.
    func poll() -> State {
        var status: CInt = 0
        guard waitpid(self.id, &status, WNOHANG | WUNTRACED) == self.id else { return .running }
        // Swift does not import the macros that decode the status.
        switch status & 0x7F {
        case 0: return .exited(status: (status >> 8) & 0xFF)
        case 0x7F: return .suspended
        case let number: return .exited(status: 128 + number)
        }
    }

    /// Sends SIGKILL and waits for the process to exit.
    func terminate() {
        kill(self.id, SIGKILL)
        while waitpid(self.id, nil, 0) < 0, errno == EINTR {}
    }
}
