package import DunlinFiles
package import NIOSSL

/// Parses the certificates and the key of a client or bridge. Errors never quote the contents.
package enum ClientPEM {
    /// - Returns: at least one certificate.
    package static func certificates(_ source: PEMSource) throws(AccessFileError) -> [NIOSSLCertificate] {
        try Self.parse(source, expecting: "certificates that begin with '-----BEGIN CERTIFICATE-----'") {
            try NIOSSLCertificate.fromPEMBytes($0)
        }
    }

    package static func privateKey(_ source: PEMSource) throws(AccessFileError) -> NIOSSLPrivateKey {
        try Self.parse(
            source,
            expecting: "an unencrypted key that begins with a line like '-----BEGIN PRIVATE KEY-----'"
        ) {
            try NIOSSLPrivateKey(bytes: $0, format: .pem)
        }
    }

    private static func parse<Value>(
        _ source: PEMSource,
        expecting expected: String,
        _ body: ([UInt8]) throws -> Value
    ) throws(AccessFileError) -> Value {
        let bytes: [UInt8] = try source.read()
        guard !bytes.isEmpty else {
            throw AccessFileError("the \(source.path == nil ? "text" : "file") is empty; expected \(expected)")
        }
        do {
            return try body(bytes)
        } catch {
            throw AccessFileError("the contents are invalid; expected \(expected)")
        }
    }
}
