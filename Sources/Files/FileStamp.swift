#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Tells whether a file was replaced, rewritten or removed, without reading it.
struct FileStamp: Sendable, Equatable {
    private var inode = ""
    private var size = ""
    private var modified = Date.distantPast

    /// The stamp of a file at present. All missing files have the same one.
    init(path: String) {
        // Kubernetes, for instance, replaces a link to a folder with new files. So look at the file that the link leads
        // to.
        let target = URL(fileURLWithPath: path).resolvingSymlinksInPath().path
        // This throws if the file is missing or may not be looked at.
        guard let attributes = try? FileManager.default.attributesOfItem(atPath: target) else { return }
        // Their types differ between systems, so compare them as text.
        self.inode = attributes[.systemFileNumber].map { "\($0)" } ?? ""
        self.size = attributes[.size].map { "\($0)" } ?? ""
        self.modified = attributes[.modificationDate] as? Date ?? .distantPast
    }
}
