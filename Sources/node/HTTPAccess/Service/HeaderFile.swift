import DunlinFiles
import Synchronization

/// The request headers from a file of `Name: value` lines. Errors never quote the file, which usually holds a token.
final class HeaderFile: Sendable {
    /// The headers that the file may not set, because they determine how requests and responses are framed.
    private static let reserved: Set<String> = [
        "accept-encoding", "connection", "content-length", "expect", "transfer-encoding", "upgrade",
    ]

    let path: String
    private let content: Mutex<[HTTPHeader]> = Mutex([])

    init(path: String) throws(AccessFileError) {
        self.path = path
        try self.reload()
    }

    var headers: [HTTPHeader] { self.content.withLock { $0 } }

    /// Reads the file again, blocking the thread. An invalid file leaves the headers unchanged.
    func reload() throws(AccessFileError) {
        let headers: [HTTPHeader] = try Self.parse(FileContents.readText(self.path, bytesMax: 64 * 1024))
        // A file is briefly empty while it is being rewritten. Without the token from the file, the service would deny
        // every message.
        if headers.isEmpty, !self.headers.isEmpty { throw AccessFileError("the file contains no headers") }
        self.content.withLock { $0 = headers }
    }

    static func parse(_ text: String) throws(AccessFileError) -> [HTTPHeader] {
        var headers: [HTTPHeader] = []
        let lines: [Substring] = text.split(omittingEmptySubsequences: false) { $0 == "\n" || $0 == "\r\n" }
        for (number, untrimmed) in zip(1..., lines) {
            let line: Substring = Self.trimmed(untrimmed)
            if line.isEmpty || line.hasPrefix("#") { continue }
            let name: Substring = line.prefix { Self.isToken($0) }
            guard !name.isEmpty, line[name.endIndex...].hasPrefix(":") else {
                throw AccessFileError(line: number, "expected 'Name: value'")
            }
            let value: Substring = Self.trimmed(line[name.endIndex...].dropFirst())
            guard value.utf8.allSatisfy({ $0 == 0x09 || ($0 >= 0x20 && $0 != 0x7F) }) else {
                throw AccessFileError(line: number, "the value contains a control character")
            }
            guard !Self.reserved.contains(name.lowercased()) else {
                throw AccessFileError(line: number, "the \(name) header cannot be set")
            }
            headers.append(HTTPHeader(name: String(name), value: String(value)))
        }
        return headers
    }

    /// Whether a character is allowed in a header name (RFC 9110, section 5.6.2).
    private static func isToken(_ character: Character) -> Bool {
        character.isASCII && (character.isLetter || character.isNumber || "!#$%&'*+-.^_`|~".contains(character))
    }

    private static func trimmed(_ text: Substring) -> Substring {
        var rest: Substring = text.drop { $0.isWhitespace }
        while rest.last?.isWhitespace == true { rest.removeLast() }
        return rest
    }
}
