#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

extension SQLiteStorage {
    /// The total size of the replica databases in this data directory. It blocks while it lists them.
    package func replicaBytes() -> Int {
        let folder = self.directory + "/copies"
        // A node that has never held a replica has no such folder.
        let paths = (try? FileManager.default.subpathsOfDirectory(atPath: folder)) ?? []
        return paths.filter { $0.hasSuffix("/" + Self.fileName) }.reduce(0) {
            $0 + FileCopy.size(of: "\(folder)/\($1)")
        }
    }
}
