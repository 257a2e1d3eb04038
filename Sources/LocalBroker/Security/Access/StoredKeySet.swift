import Crypto
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The last usable key set of a key source, in the data directory. It lets a node restart while the source is down.
///
/// The first line has a digest of the source's identity, and the rest is the document. All methods block.
struct StoredKeySet: Sendable {
    let path: String
    private let header: String

    init(directory: String, sourceIdentity: String) {
        let digest: [UInt8] = Array(SHA256.hash(data: Array(sourceIdentity.utf8)))
        self.path = directory + "/jwks.cache"
        self.header = "dunlin jwks 1 \(Base64.encode(digest))\n"
    }

    /// Returns nil if nothing is stored for this source.
    func load() throws(AccessFileError) -> JWTKeySet? {
        guard FileFacts(self.path) != nil else { return nil }
        let headerBytes: Int = self.header.utf8.count
        let bytes: [UInt8] = try FileContents.read(self.path, bytesMax: headerBytes + JWTKeySet.fileBytesMax)
        guard bytes.starts(with: self.header.utf8) else { return nil }
        return try JWTKeySet(fetched: Array(bytes.dropFirst(headerBytes)))
    }

    func save(_ document: [UInt8]) throws(TextFile.Failure) {
        do throws(TextFile.Failure) {
            try AtomicFile.replace(self.path, with: self.header + String(decoding: document, as: UTF8.self))
        } catch {
            // Delete the old file, because an outdated set would restore removed keys after a restart. Deleting works
            // even on a full disk.
            try? FileManager.default.removeItem(atPath: self.path)
            throw error
        }
    }
}
