import ArgumentParser
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The command line of this process.
///
/// On Linux, the Swift runtime looks for the arguments next to the environment in memory. If a preloaded library has
/// set a variable, as monitoring agents do, the runtime finds no arguments or wrong ones. A node would then start
/// without its flags, and without its password file it would admit everybody.
package enum ProcessArguments {
    /// The words after the program's name.
    ///
    /// - Throws: the exit status 1, after a message, if they cannot be determined.
    package static func read() throws -> [String] {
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

    /// The first word after the program's name, if it is known.
    package static var first: String? { Self.known?.dropFirst().first }

    /// The same words as `read` returns, without replacing bytes that are not valid UTF-8.
    package static func readBytes() throws -> [[UInt8]] {
        let count: Int = try Self.read().count
        var words: [ArraySlice<UInt8>] = Self.kernelBytes().split(separator: 0, omittingEmptySubsequences: false)
        if words.last?.isEmpty == true { words.removeLast() }
        guard words.isEmpty else { return words.suffix(count).map { Array($0) } }
        // Without /proc, only argv has the original bytes. The count then comes from argv, whose strings end with a
        // zero byte and are never freed.
        return (0..<count).map { (index: Int) -> [UInt8] in
            guard let word = CommandLine.unsafeArgv[index + 1] else { return [] }
            return [UInt8](UnsafeRawBufferPointer(start: word, count: strlen(word)))
        }
    }

    private static let kernel = Self.words(Self.kernelBytes())
    private static let known = Self.choose(runtime: CommandLine.arguments, kernel: Self.kernel)

    /// Chooses between the runtime's result and the kernel's. Both begin with the program's name.
    ///
    /// - Returns: nil if neither can be trusted.
    static func choose(runtime: [String], kernel: [String]) -> [String]? {
        if runtime.isEmpty { return kernel.isEmpty ? nil : kernel }
        // Trust the runtime if the kernel's result is empty, as it is without /proc, or ends with the runtime's words.
        // Only the end is compared, because CPU emulators add words in front.
        if kernel.isEmpty || kernel.suffix(runtime.count).elementsEqual(runtime) { return runtime }
        // If all words contain "=", the runtime has mistaken the environment for the arguments.
        return runtime.allSatisfy { $0.contains("=") } ? kernel : nil
    }

    /// The words of `/proc/self/cmdline`. Each ends with a zero byte, and may be empty or not be text.
    static func words(_ bytes: [UInt8]) -> [String] {
        var words = bytes.split(separator: 0, omittingEmptySubsequences: false)
        if words.last?.isEmpty == true { words.removeLast() }
        return words.map { String(decoding: $0, as: UTF8.self) }
    }

    /// The contents of `/proc/self/cmdline`. They are empty on systems other than Linux, where the runtime's result is
    /// reliable.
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
