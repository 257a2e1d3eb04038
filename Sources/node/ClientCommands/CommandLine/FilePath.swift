package import ArgumentParser

/// The value of an option that names a file or directory. It is never empty.
package struct FilePath: ExpressibleByArgument, Equatable, Sendable {
    package var path: String

    package init?(argument: String) {
        guard !argument.isEmpty else { return nil }
        self.path = argument
    }

    package var defaultValueDescription: String { self.path }

    package static var defaultCompletionKind: CompletionKind { .file() }
}
