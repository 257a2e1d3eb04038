/// An invalid setting or a failed request. The description contains no credentials and no text from the server.
package struct HTTPAccessError: Error, Hashable, Sendable, CustomStringConvertible {
    package let description: String

    package init(_ description: String) {
        self.description = description
    }
}
