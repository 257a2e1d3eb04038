/// Why a change was not made. The message is escaped and contains no password hash.
package struct DirectoryRefusal: Error, Equatable, Codable, Sendable, CustomStringConvertible {
    package enum Kind: String, Codable, Sendable {
        /// An argument is malformed, too large, or names an unknown role.
        case invalid
        /// The record to change does not exist.
        case notFound
        /// The user exists already, the role is in use, or the directory is full.
        case conflict
        /// The node cannot accept the change.
        case unavailable
    }

    package var kind: Kind
    package var message: String

    package init(_ kind: Kind, _ message: String) {
        self.kind = kind
        self.message = message
    }

    package var description: String { self.message }
}
