/// An error in a configured file, such as a password, ACL or key file.
public struct AccessFileError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The line number, starting at 1, or `nil` if the error concerns the whole file.
    public var line: Int?
    /// A description of the problem. It never contains a secret.
    public var reason: String

    package init(line: Int? = nil, _ reason: String) {
        self.line = line
        self.reason = reason
    }

    /// A description of the problem and its location.
    public var description: String {
        if let line { "line \(line): \(self.reason)" } else { self.reason }
    }
}
