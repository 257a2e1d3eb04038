#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The attributes of a file.
///
/// Uses FileManager, because with the static runtime sys/stat.h belongs to Foundation's module map.
package struct FileFacts: Sendable {
    package enum Kind: Sendable {
        case directory, symbolicLink, socket, other
    }

    package let kind: Kind
    package let mode: Int?
    package let owner: Int?
    package let group: Int?
    package let size: Int?
    package let device: Int?
    package let inode: Int?

    /// Returns nil if the path does not exist or is inaccessible. Symbolic links are not followed.
    package init?(_ path: String) {
        guard let attributes = try? FileManager.default.attributesOfItem(atPath: path) else { return nil }
        // Numeric attributes are unsigned integers of various types, or NSNumber if the program links all of
        // Foundation.
        func number(_ key: FileAttributeKey) -> Int? {
            (attributes[key] as? any BinaryInteger).flatMap { Int(exactly: $0) } ?? attributes[key] as? Int
        }
        self.kind =
            switch attributes[.type] as? FileAttributeType {
            case .typeDirectory?: .directory
            case .typeSymbolicLink?: .symbolicLink
            case .typeSocket?: .socket
            default: .other
            }
        self.mode = number(.posixPermissions)
        self.owner = number(.ownerAccountID)
        self.group = number(.groupOwnerAccountID)
        self.size = number(.size)
        self.device = number(.systemNumber)
        self.inode = number(.systemFileNumber)
    }
}
