#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A shell command that runs after this process has ended, even by SIGKILL.
///
/// A shell waits for the end of a pipe whose write end this process holds, and which the kernel closes on exit. The
/// shell leads a process group of its own, so it survives a signal to this process's group.
struct ExitHook {
    /// The write end of the pipe. A child process that inherits it delays the command until it has exited too.
    let descriptor: CInt
    private let shell: ChildProcess

    /// The ID of the shell's process group.
    var group: pid_t { self.shell.id }

    /// A hook that kills every process that has joined its `group`, with their descendants in that group.
    static func killingGroup() throws(DemoError) -> ExitHook {
        try ExitHook("kill -s KILL 0", argument: "")
    }

    static func removing(directory: String) throws(DemoError) -> ExitHook {
        try ExitHook(#"rm -rf -- "$1""#, argument: directory)
    }

    private init(_ command: String, argument: String) throws(DemoError) {
        var ends: [CInt] = [0, 0]
        guard pipe(&ends) == 0 else { throw DemoError("cannot create a pipe", number: errno) }
        for end in ends { _ = fcntl(end, F_SETFD, FD_CLOEXEC) }
        defer { close(ends[0]) }
        let script = "trap '' HUP INT QUIT TERM TSTP TTIN TTOU; read -r line; \(command)"
        do throws(DemoError) {
            self.shell = try ChildProcess(
                ["/bin/sh", "-c", script, "dunlin-demo", argument],
                environment: ["PATH": "/usr/bin:/bin"],
                group: 0,
                descriptors: [(ends[0], STDIN_FILENO)]
            )
        } catch {
            close(ends[1])
            throw error
        }
        self.descriptor = ends[1]
    }

    /// Kills the shell and its whole group, without running the command.
    func terminate() {
        killpg(self.group, SIGKILL)
        self.shell.terminate()
        close(self.descriptor)
    }
}
