import Crypto
import Dunlin
import Support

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

/// The text form of an invitation: a line with its kind and format, JSON in Base64, and a checksum. It survives a
/// terminal, e-mail and the clipboard.
enum InvitationText: String, CaseIterable {
    case member = "dunlin-invitation"
    case station = "dunlin-station-invitation"

    private var formatLine: String { "\(self.rawValue) 1" }

    /// The command that installs such an invitation.
    private var command: String {
        "\(ProgramName.current) \(self == .member ? "join" : "init --uplink-invitation") FILE"
    }

    private var advice: String {
        let (options, place) = self == .member ? ("", "on a member") : (" --station NAME", "at headquarters")
        return "run \"\(ProgramName.current) invite\(options)\" as root \(place), and pass its whole output"
    }

    func encode(_ content: some Encodable) throws -> String {
        let bytes = [UInt8](try JSONEncoder().encode(content))
        let lines: [String] = stride(from: 0, to: bytes.count, by: 57).map {
            Base64.encode(Array(bytes[$0...].prefix(57)))
        }
        let power: String = self == .member ? "controls the cluster" : "can log in as this station"
        return """
            # SECRET: anybody who has this file \(power). It is not encrypted.
            # Install it with "\(self.command)".
            \(self.formatLine)
            \(lines.joined(separator: "\n"))
            \(Self.checksumLine(of: bytes))

            """
    }

    /// Ignores text around the invitation, such as a login banner. Errors never quote the text.
    func decode<Content: Decodable>(_ text: String) throws(SetupError) -> Content {
        func kind(of line: String) -> InvitationText? { Self.allCases.first { line.hasPrefix("\($0.rawValue) ") } }
        var lines: ArraySlice<String> = text.split(whereSeparator: \.isNewline).map {
            $0.split(whereSeparator: \.isWhitespace).joined(separator: " ")
        }.drop { kind(of: $0) == nil }
        guard let format: String = lines.popFirst(), let found: InvitationText = kind(of: format) else {
            throw SetupError("the input is not an invitation; \(self.advice)")
        }
        guard found == self else {
            throw SetupError("this invitation is for \"\(found.command)\"; for this command, \(self.advice)")
        }
        guard format == self.formatLine else {
            throw SetupError(
                "the invitation has an unknown format; install the member's release of Dunlin on this host"
            )
        }
        let body: ArraySlice<String> = lines.prefix { !$0.contains(" ") }
        guard let bytes: [UInt8] = Base64.decode(body.joined()),
            lines.dropFirst(body.count).first == Self.checksumLine(of: bytes),
            let content: Content = try? JSONDecoder().decode(Content.self, from: Data(bytes))
        else { throw SetupError("the invitation is truncated or corrupt; \(self.advice)") }
        return content
    }

    /// Reads a file that root can trust, or standard input for `-`.
    static func text(at path: String) throws(SetupError) -> String {
        guard path != "-" else { return try SiteLayout.text(Self.readInput(), of: "standard input") }
        try SiteLayout.requireTrusted(path)
        return try SiteLayout.text(SiteLayout.read(path), of: path)
    }

    /// Reads standard input by its descriptor, because it can be a socket, which has no path to open. A read error
    /// needs no handling, because a truncated invitation fails its checksum.
    private static func readInput() -> [UInt8] {
        var (bytes, chunk): ([UInt8], [UInt8]) = ([], [UInt8](repeating: 0, count: 1 << 16))
        while bytes.count < FileContents.bytesMax, case let count = read(STDIN_FILENO, &chunk, 1 << 16), count > 0 {
            bytes += chunk[..<count]
        }
        return bytes
    }

    private static func checksumLine(of bytes: [UInt8]) -> String {
        "sha256 " + Base64.encode(Array(SHA256.hash(data: bytes)))
    }
}
