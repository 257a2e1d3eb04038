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

/// Runs the command of `dunlin demo -- COMMAND`.
///
/// The command gets its own process group, so that its descendants can be killed with it. As in a shell, that group
/// must then be given the terminal.
struct DemoJob {
    let words: [String]
    let cluster: DemoCluster

    /// - Returns: the command's exit status.
    func run(_ report: DemoReport) throws(DemoError) -> CInt {
        let environment = ProcessInfo.processInfo.environment.merging(try report.variables()) { $1 }
        let hook = try ExitHook.killingGroup()
        defer { hook.terminate() }
        // This signal would suspend the demo when it takes the terminal back.
        signal(SIGTTOU, SIG_IGN)
        Self.passTerminal(from: getpgrp(), to: hook.group)
        defer { Self.passTerminal(from: hook.group, to: getpgrp()) }
        let process = try ChildProcess(self.words, environment: environment, group: hook.group)
        var isStopping = false
        while true {
            if let number = DemoSignals.pause() {
                // The first signal lets the command clean up, and the second kills it.
                killpg(hook.group, isStopping ? SIGKILL : number)
                killpg(hook.group, SIGCONT)
                isStopping = true
            }
            self.cluster.reportExits()
            switch process.poll() {
            case .running: break
            case .suspended: Self.suspend(with: hook.group)
            case .exited(let status): return status
            }
        }
    }

    /// After Ctrl-Z, suspends the demo too so that the user's shell continues, and resumes the command after `fg`.
    private static func suspend(with group: pid_t) {
        guard tcgetpgrp(STDIN_FILENO) >= 0 else { return }
        if tcgetpgrp(STDIN_FILENO) != getpgrp() {
            Self.passTerminal(from: group, to: getpgrp())
            killpg(getpgrp(), SIGTSTP)
        }
        Self.passTerminal(from: getpgrp(), to: group)
        killpg(group, SIGCONT)
    }

    /// Does nothing unless standard input is a terminal with `holder` in the foreground.
    private static func passTerminal(from holder: pid_t, to group: pid_t) {
        if tcgetpgrp(STDIN_FILENO) == holder { tcsetpgrp(STDIN_FILENO, group) }
    }
}
