import Synchronization

/// Certificates or an unencrypted private key in PEM format, for an application that does not store them in files.
///
/// An instance takes the place of one file, and can likewise hold a whole chain, or a certificate together with its
/// key. Its contents are validated when a broker, node or client starts. They are never written to disk, and never
/// appear in descriptions, errors or logs.
///
/// Copies of a configuration share the instance, and two instances are equal only if they are the same object.
public final class InMemoryPEM: Sendable {
    private let state: Mutex<(bytes: [UInt8], version: Int)>

    /// Creates an instance from PEM text.
    public convenience init(_ text: String) {
        self.init(text.utf8)
    }

    /// Creates an instance from the bytes of PEM text, such as `Data` or `[UInt8]`.
    public init(_ bytes: some Sequence<UInt8>) {
        self.state = Mutex((Array(bytes), 0))
    }

    /// Replaces the contents, which has the same effect as overwriting a file.
    ///
    /// Listeners, cluster links and the web console load the new contents within ten seconds, or at once on
    /// `Broker.reload()`. If the contents are invalid, they log the error and keep the previous ones. A bridge loads
    /// them for its next connection attempt. A client loads them only when it starts.
    public func replace(with text: String) {
        self.replace(with: text.utf8)
    }

    /// Replaces the contents with the bytes of PEM text, which has the same effect as overwriting a file.
    public func replace(with bytes: some Sequence<UInt8>) {
        let bytes: [UInt8] = Array(bytes)
        self.state.withLock { $0 = (bytes, $0.version + 1) }
    }

    var bytes: [UInt8] { self.state.withLock { $0.bytes } }

    /// The number of replacements so far.
    var version: Int { self.state.withLock { $0.version } }
}

extension InMemoryPEM: Hashable {
    /// Whether both are the same object. The contents are not compared, because they can change.
    public static func == (lhs: InMemoryPEM, rhs: InMemoryPEM) -> Bool { lhs === rhs }

    /// Hashes the object's identity.
    public func hash(into hasher: inout Hasher) {
        hasher.combine(ObjectIdentifier(self))
    }
}

extension InMemoryPEM: CustomStringConvertible, CustomReflectable {
    /// A fixed text that does not reveal the contents.
    public var description: String { "in-memory PEM" }

    /// Keeps the contents out of `dump`.
    public var customMirror: Mirror { Mirror(self, children: []) }
}
