package import DunlinFiles

/// A remote source of a JSON Web Key Set, such as an identity provider.
package protocol JWTKeySource: Sendable {
    /// Distinguishes sources, so that keys stored for one are never trusted for another. It may contain credentials.
    var identity: String { get }

    /// Returns the current document, of at most `JWTKeySet.fileBytesMax` bytes. Must end within a few seconds.
    func fetch() async throws(AccessFileError) -> [UInt8]
}
