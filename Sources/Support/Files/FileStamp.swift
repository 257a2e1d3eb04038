#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Tells whether a file was replaced, rewritten or removed, without reading it.
package struct FileStamp: Sendable, Equatable {
    private var inode = ""
    private var size = ""
    private var modified = Date.distantPast
    private var version: Int = 0
    private(set) var isRegularFile: Bool = false

    /// The stamp of contents in memory that take the place of a file.
    init(version: Int) {
        self.version = version
    }

    /// The file's current stamp. All missing files have the same one.
    init(path: String) {
        // Follow symbolic links, because Kubernetes, for example, updates files by replacing a link to their folder.
        let target = URL(fileURLWithPath: path).resolvingSymlinksInPath().path
        // This throws if the file is missing or inaccessible.
        guard let attributes = try? FileManager.default.attributesOfItem(atPath: target) else { return }
        // The types of these attributes differ between systems, so compare them as text.
        self.inode = attributes[.systemFileNumber].map { "\($0)" } ?? ""
        self.size = attributes[.size].map { "\($0)" } ?? ""
        self.modified = attributes[.modificationDate] as? Date ?? .distantPast
        self.isRegularFile = attributes[.type] as? FileAttributeType == .typeRegular
    }
}
