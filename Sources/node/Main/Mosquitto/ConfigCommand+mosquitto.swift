import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node config --from`.
extension ConfigCommand {
    func translate(_ path: String) throws {
        let translation = try MosquittoTranslation(reading: path, isImported: false)
        var messages: [String] = []
        if let target = self.write?.path {
            // Never overwrite an existing file, which the operator may have edited.
            guard access(target, F_OK) != 0 else {
                try NodeCommandOptions.fail("\(target) already exists; delete it or choose another file")
            }
            do {
                try PathAccess(to: target).perform { try AtomicFile.replace(target, with: translation.yaml) }
            } catch {
                try NodeCommandOptions.fail("cannot write \(target): \(error)")
            }
            messages =
                translation.notes + ["Wrote \(target). Next: \(ProgramName.current) config --check --config \(target)"]
        } else {
            Output.write(translation.yaml, to: STDOUT_FILENO)
        }
        if let command: String = translation.importCommand {
            messages.append("After starting the node, import the users: \(command.escaped)")
        }
        for (kind, count) in [("listeners", translation.closedCount), ("bridges", translation.disabledBridgeCount)]
        where count > 0 {
            messages.append("Warning: disabled \(kind): \(count). See the comments in the generated configuration.")
        }
        Output.write(messages.map { $0 + "\n" }.joined(), to: STDERR_FILENO)
    }
}

extension MosquittoTranslation {
    /// - Throws: the exit status 1, after printing why the file cannot be converted.
    init(reading path: String, isImported: Bool) throws {
        let files = MosquittoFiles(
            text: { try FileText.decode(PathAccess.read($0, bytesMax: $1)) },
            names: Self.names(in:)
        )
        do {
            self = try Self(path, files, hostName: ClusterNode.defaultName(bind: nil), isImported: isImported)
        } catch let failure as MosquittoFiles.Failure {
            try NodeCommandOptions.fail(MosquittoNotes.shortened(failure.description))
        }
    }

    private static func names(in folder: String) throws -> [String] {
        // Check access first, because Foundation's error message is verbose.
        guard access(folder.appendingPath("."), R_OK) == 0 else { throw TextFile.Failure.last }
        return try FileManager.default.contentsOfDirectory(atPath: folder)
    }
}
