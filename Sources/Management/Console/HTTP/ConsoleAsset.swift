import CDunlinConsoleAssets
import LocalBroker
import NIOHTTP1
import Support

/// A file of the web console. All of them are embedded in the executable.
struct ConsoleAsset: Sendable {
    let type: String
    let bytes: [UInt8]
    /// The ETag, which is a hash of the content.
    let tag: String

    /// The files by path. They are loaded on first use.
    static let all: [String: ConsoleAsset] = {
        var files: [String: ConsoleAsset] = [:]
        var index = 0
        while let file = dunlin_page_file(index)?.pointee {
            // The pointer refers to a C constant of `count` bytes, so it is always valid.
            let bytes = Array(UnsafeRawBufferPointer(start: file.bytes, count: file.count))
            let name = String(cString: file.name)
            files["/\(name)"] = ConsoleAsset(
                type: String(cString: file.type),
                bytes: bytes,
                tag: "\"\(String(bytes.withUnsafeBytes { StableHash.hash($0) }, radix: 16))\""
            )
            index += 1
        }
        return files
    }()

    /// Allows the web console to load from and connect to this server only.
    private static let policy =
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; "
        + "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

    func response(to request: ConsoleRequest) -> ConsoleResponse {
        // A proxy that compresses the file makes its tag weak. [RFC 9110, 13.1.2]
        let matching: [String] = [self.tag, "W/\(self.tag)", "*"]
        let isKnown = request.headers[canonicalForm: "If-None-Match"].contains { matching.contains(String($0)) }
        var response = ConsoleResponse(status: isKnown ? .notModified : .ok, type: self.type, "")
        if !isKnown { response.bytes = self.bytes }
        // Browsers may cache the files, but must revalidate them on each use.
        response.headers = [
            ("Content-Security-Policy", Self.policy), ("Cache-Control", "no-cache"), ("ETag", self.tag),
        ]
        return response
    }
}
