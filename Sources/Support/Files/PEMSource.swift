/// Where certificates or a private key are loaded from.
package enum PEMSource: Hashable, Sendable, CustomStringConvertible {
    case file(String)
    case memory(InMemoryPEM)

    /// Chooses between the two settings for the same contents. Memory takes precedence.
    package init(_ memory: InMemoryPEM?, or path: String) {
        self = memory.map(Self.memory) ?? .file(path)
    }

    /// Chooses between two optional settings; nil if neither is set.
    package init?(_ memory: InMemoryPEM?, or path: String?) {
        guard let source: Self = memory.map(Self.memory) ?? path.map(Self.file) else { return nil }
        self = source
    }

    /// The file's path; nil for contents in memory.
    package var path: String? { if case .file(let path) = self { path } else { nil } }

    /// The location for messages: the path, or "memory".
    package var description: String {
        guard let path: String = self.path else { return "memory" }
        // A private key that was assigned to a path setting by mistake must not reach a log.
        return path.contains("-----BEGIN ") ? "(PEM text instead of a path)" : path
    }

    /// Names the contents in a message, as in "the CA file ca.pem" or "the in-memory CA".
    package func name(as what: String) -> String {
        self.path == nil ? "the in-memory \(what)" : "the \(what) file \(self)"
    }

    /// Returns the current contents. Reading a file blocks.
    package func read(bytesMax: Int = FileContents.bytesMax) throws(AccessFileError) -> [UInt8] {
        switch self {
        case .file(let path):
            return try FileContents.read(path, bytesMax: bytesMax)
        case .memory(let memory):
            let bytes: [UInt8] = memory.bytes
            guard bytes.count <= bytesMax else { throw AccessFileError("the text is larger than \(bytesMax) bytes") }
            return bytes
        }
    }

    /// A value that changes with the contents.
    package var stamp: FileStamp {
        switch self {
        case .file(let path): FileStamp(path: path)
        case .memory(let memory): FileStamp(version: memory.version)
        }
    }

    /// Whether the source is a directory, as one of trusted CAs may be.
    package var isDirectory: Bool {
        guard let path: String = self.path, !path.isEmpty else { return false }
        // Appending "/." makes the system follow a symbolic link.
        return FileFacts("\(path)/.")?.kind == .directory
    }

    /// Whether the contents can be read more than once, unlike those of a pipe or a directory.
    package var isRereadable: Bool { self.path == nil || self.stamp.isRegularFile }
}
