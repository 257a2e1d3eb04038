import ArgumentParser
import DunlinFiles
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The default options of a client command, from a file such as `~/.config/mosquitto_pub`.
struct OptionFile {
    private static let bytesMax: Int = 256 * 1024
    /// Options whose values may begin or end with blanks.
    private static let verbatimOptions: Set<String> = [
        "-m", "--message", "-t", "--topic", "-T", "--filter-out", "-U", "--unsubscribe", "-e", "-u", "--username", "-P",
        "--pw", "-i", "--id", "-I", "--id-prefix", "-F", "-D", "--property", "--will-payload", "--will-topic",
    ]

    let path: String
    private let command: String

    /// - Returns: nil if the user has no option file for the command.
    init?(command: String) {
        let home: String? = Self.variable("HOME").map { "\($0)/.config" }
        guard let directory = Self.variable("XDG_CONFIG_HOME") ?? home else { return nil }
        self.path = "\(directory)/mosquitto_\(command)"
        self.command = command
        guard FileFacts(self.path) != nil else { return nil }
    }

    /// The options to place before the command line, where the last occurrence of an option takes effect.
    func defaults(for commandLine: [MessageOption]) throws -> [MessageOption] {
        let options: [MessageOption] = try self.parse(try self.read()).flatMap { Self.expandingURL($0) }
        guard let url = commandLine.compactMap({ Self.url(in: $0) }).last else { return options }
        var overridden: Set<String> = ["-p", "--port", "--unix", "--ws"]
        if url.userName != nil { overridden.formUnion(["-u", "--username"]) }
        if url.password != nil { overridden.formUnion(["-P", "--pw"]) }
        if self.command != "sub" { overridden.formUnion(["-t", "--topic"]) }
        return options.filter { !overridden.contains($0.name) }
    }

    private static func variable(_ name: String) -> String? {
        guard let value = getenv(name) else { return nil }
        let text: String = String(cString: value)
        return text.isEmpty ? nil : text
    }

    private func read() throws -> [UInt8] {
        guard let file = fopen(self.path, "r") else { throw self.readError(errno) }
        defer { fclose(file) }
        var bytes: [UInt8] = [UInt8](repeating: 0, count: Self.bytesMax + 1)
        let count: Int = fread(&bytes, 1, Self.bytesMax + 1, file)
        guard ferror(file) == 0 else { throw self.readError(errno) }
        guard count <= Self.bytesMax else { throw ValidationError("\(self.path.escaped) must not exceed 256 KiB") }
        return Array(bytes[..<count])
    }

    private func readError(_ code: Int32) -> ValidationError {
        ValidationError("cannot read \(self.path.escaped): \(String(cString: strerror(code)).lowercased())")
    }

    private func parse(_ bytes: [UInt8]) throws -> [MessageOption] {
        var options: [MessageOption] = []
        let lines: [ArraySlice<UInt8>] = bytes.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
        for (index, line) in lines.enumerated() {
            var rest: ArraySlice<UInt8> = line.drop(while: Self.isBlank)
            while rest.last == UInt8(ascii: "\r") { rest.removeLast() }
            guard !rest.isEmpty, rest.first != UInt8(ascii: "#") else { continue }
            let name: String = String(decoding: Self.takeWord(&rest), as: UTF8.self)
            var option: MessageOption = MessageOption(name: name, values: [])
            while option.values.count + 1 < option.requiredCount, !rest.isEmpty {
                option.values.append(Self.takeWord(&rest))
            }
            if !Self.verbatimOptions.contains(name) {
                rest = rest.drop(while: Self.isBlank)
                while rest.last.map(Self.isBlank) == true { rest.removeLast() }
            }
            if !rest.isEmpty { option.values.append(Array(rest)) }
            guard name.hasPrefix("-"), option.values.count == option.requiredCount else {
                // The line is not quoted, because it may contain a password.
                throw ValidationError(
                    "\(self.path.escaped):\(index + 1): expected one option and its value, if any, such as -h gateway-1"
                )
            }
            options.append(option)
        }
        return options
    }

    private static func isBlank(_ byte: UInt8) -> Bool {
        byte == UInt8(ascii: " ") || byte == UInt8(ascii: "\t")
    }

    /// Removes a word and the single blank after it.
    private static func takeWord(_ rest: inout ArraySlice<UInt8>) -> [UInt8] {
        let word: ArraySlice<UInt8> = rest.prefix(while: { !Self.isBlank($0) })
        rest = rest.dropFirst(word.count + 1)
        return Array(word)
    }

    private static func url(in option: MessageOption) -> MessageURL? {
        guard option.name == "-L" || option.name == "--url", let value = option.values.first else { return nil }
        return MessageURL(argument: String(decoding: value, as: UTF8.self))
    }

    /// Replaces `-L` with separate options, so that the command line can override each of them.
    private static func expandingURL(_ option: MessageOption) -> [MessageOption] {
        guard let url = Self.url(in: option) else { return [option] }
        let port: Int = url.port ?? (url.isSecure ? 8883 : 1883)
        let parts: [(String, String?)] = [
            ("-h", url.host), ("-p", String(port)), ("-u", url.userName), ("-P", url.password), ("-t", url.topic),
        ]
        var options: [MessageOption] = []
        for (name, value) in parts {
            if let value { options.append(MessageOption(name: name, values: [Array(value.utf8)])) }
        }
        if url.isSecure { options.append(MessageOption(name: "--tls-use-os-certs", values: [])) }
        if url.isWebSocket { options.append(MessageOption(name: "--ws", values: [])) }
        return options
    }
}
