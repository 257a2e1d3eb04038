import ArgumentParser

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The command line of this process.
///
/// On Linux the Swift runtime searches for it beside the environment. If a preloaded library has set a variable, as
/// monitoring agents do, it finds nothing or something wrong there. A node would then start without its flags, and
/// without its password file it would admit everybody.
enum ProcessArguments {
    /// The words after the program's name.
    ///
    /// - Throws: the exit status 1, after a message, if they cannot be determined.
    static func read() throws -> [String] {
        guard let words = Self.known else {
            let reason =
                Self.kernel.isEmpty
                ? "/proc is not mounted; mount it"
                : "a preloaded library (LD_PRELOAD, /etc/ld.so.preload) has moved them; run without that library"
            Output.write("Error: cannot read the command-line arguments: \(reason)\n", to: STDERR_FILENO)
            throw ExitCode.failure
        }
        return Array(words.dropFirst())
    }

    private static let kernel = Self.words(Self.kernelBytes())
    private static let known = Self.choose(runtime: CommandLine.arguments, kernel: Self.kernel)

    /// Chooses between the runtime's result and the kernel's. Both begin with the program's name.
    ///
    /// - Returns: nil if neither can be trusted.
    static func choose(runtime: [String], kernel: [String]) -> [String]? {
        if runtime.isEmpty { return kernel.isEmpty ? nil : kernel }
        // Processor emulators add words in front. Without /proc the kernel's result is empty.
        if kernel.isEmpty || kernel.suffix(runtime.count).elementsEqual(runtime) { return runtime }
        // The runtime has found the environment.
        return runtime.allSatisfy { $0.contains("=") } ? kernel : nil
    }

    /// The words of `/proc/self/cmdline`. Each ends with a zero byte, and may be empty or not be text.
    static func words(_ bytes: [UInt8]) -> [String] {
        var words = bytes.split(separator: 0, omittingEmptySubsequences: false)
        if words.last?.isEmpty == true { words.removeLast() }
        return words.map { String(decoding: $0, as: UTF8.self) }
    }

    /// Empty on other systems than Linux, where the runtime's result is right.
    private static func kernelBytes() -> [UInt8] {
        guard let file = fopen("/proc/self/cmdline", "r") else { return [] }
        defer { fclose(file) }
        var bytes: [UInt8] = []
        var part = [UInt8](repeating: 0, count: 16 * 1024)
        while true {
            let count = fread(&part, 1, part.count, file)
            guard count > 0 else { return bytes }
            bytes += part[..<count]
        }
    }
}
