import Crypto
import Support

/// All versions of one user, role or ban.
///
/// The record stays encoded, so it takes one allocation and can be stored or sent as it is.
package struct DirectoryRecord: Equatable, Sendable, CustomStringConvertible {
    package let key: DirectoryKey
    /// The canonical encoding, which includes the key and any password hashes.
    package let bytes: [UInt8]
    /// The first eight bytes of the encoding's SHA-256 hash.
    package let digest: UInt64

    package init(bytes: [UInt8]) throws(DirectoryFormatError) {
        var decoder: DirectoryDecoder = DirectoryDecoder(bytes)
        self.init(key: try decoder.record().key, validBytes: bytes)
    }

    package init(settingValue: String) throws(DirectoryFormatError) {
        guard let bytes = Base64.decode(settingValue) else { throw DirectoryFormatError("invalid base64") }
        try self.init(bytes: bytes)
    }

    init(key: DirectoryKey, versions: VersionSet) {
        var encoder: DirectoryEncoder = DirectoryEncoder()
        encoder.write(key, versions)
        self.init(key: key, validBytes: encoder.bytes)
    }

    private init(key: DirectoryKey, validBytes: [UInt8]) {
        self.key = key
        self.bytes = validBytes
        // Load directly, because iterating over the hash would allocate. The hash has 32 bytes, so this is in bounds.
        let head: UInt64 = SHA256.hash(data: validBytes).withUnsafeBytes { $0.loadUnaligned(as: UInt64.self) }
        self.digest = UInt64(bigEndian: head)
    }

    /// The value of the record's row in storage.
    package var settingValue: String { Base64.encode(self.bytes) }

    package var description: String { self.key.description }

    /// Decodes the record.
    var versions: VersionSet {
        var decoder: DirectoryDecoder = DirectoryDecoder(self.bytes)
        do {
            return try decoder.record().versions
        } catch {
            preconditionFailure("the validated record of \(self.key) cannot be decoded: \(error)")
        }
    }

    func merged(with other: DirectoryRecord) -> DirectoryRecord {
        self == other ? self : DirectoryRecord(key: self.key, versions: self.versions.merged(with: other.versions))
    }

    package static func == (left: DirectoryRecord, right: DirectoryRecord) -> Bool {
        left.digest == right.digest && left.bytes == right.bytes
    }
}
