import DunlinFiles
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

/// Copies files and directories so that only their new owner can access them. Symbolic links are copied, not followed.
package enum FileCopy {
    private static let partBytes = 1 << 20

    /// - Parameters:
    ///   - reader: the permissions for `source`.
    ///   - writer: the permissions for `target`.
    /// - Returns: the size of what was copied.
    static func copy(_ source: String, to target: String, reader: PathAccess, writer: PathAccess) throws -> Int {
        let attributes = try reader.perform { try? FileManager.default.attributesOfItem(atPath: source) }
        switch attributes?[.type] as? FileAttributeType {
        case .typeRegular?: return try self.copyFile(source, to: target, reader: reader, writer: writer)
        case .typeDirectory?:
            try writer.perform { guard mkdir(target, 0o700) == 0 else { throw self.failure(target) } }
            var bytes = 0
            for name in try reader.perform({ try self.names(source) }) {
                bytes += try self.copy("\(source)/\(name)", to: "\(target)/\(name)", reader: reader, writer: writer)
            }
            try writer.perform { DurableFile.syncDirectoryIfPossible(target) }
            return bytes
        case .typeSymbolicLink?:
            let end = try reader.perform { try FileManager.default.destinationOfSymbolicLink(atPath: source) }
            try writer.perform { guard symlink(end, target) == 0 else { throw self.failure(target) } }
            return 0
        // Leaves out sockets and the like, which belong to a running process, and files that were removed meanwhile.
        default: return 0
        }
    }

    private static func copyFile(
        _ source: String,
        to target: String,
        reader: PathAccess,
        writer: PathAccess
    ) throws -> Int {
        let input: CInt = try reader.perform {
            let input = open(source, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC)
            guard input >= 0 || errno == ENOENT else { throw self.failure(source) }
            return input
        }
        // The file was deleted in the meantime.
        guard input >= 0 else { return 0 }
        defer { close(input) }
        let output: CInt = try writer.perform {
            let output = open(target, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
            guard output >= 0 else { throw self.failure(target) }
            return output
        }
        defer { close(output) }
        var part = [UInt8](repeating: 0, count: self.partBytes)
        var bytes = 0
        while true {
            let count = read(input, &part, part.count)
            guard count >= 0 else { throw self.failure(source) }
            guard count > 0 else { break }
            try self.naming(target) { try DurableFile.writeAll(part[..<count], to: output) }
            bytes += count
        }
        try self.naming(target) { try DurableFile.sync(output) }
        return bytes
    }

    /// Makes a file readable for its owner only, and waits until it is on the disk.
    package static func settle(_ path: String) throws {
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { throw self.failure(path) }
        defer { close(file) }
        guard fchmod(file, 0o600) == 0 else { throw self.failure(path) }
        try self.naming(path) { try DurableFile.sync(file) }
    }

    static func names(_ directory: String) throws -> [String] {
        guard access(directory, R_OK | X_OK) == 0 else { throw self.failure(directory) }
        do {
            return try FileManager.default.contentsOfDirectory(atPath: directory)
        } catch {
            throw BackupError("\(directory) is not a readable directory")
        }
    }

    package static func remove(_ directory: String) {
        // A failure is harmless, since the name of the remaining directory shows its purpose.
        try? FileManager.default.removeItem(atPath: directory)
    }

    /// 0 if there is no such file.
    package static func size(of path: String) -> Int {
        FileFacts(path)?.size ?? 0
    }

    /// The path with symbolic links resolved; nil if it does not exist.
    static func realPath(_ path: String) -> String? {
        guard let real = realpath(path, nil) else { return nil }
        defer { free(real) }
        return String(cString: real)
    }

    /// Runs a step and adds the file's path to its error.
    private static func naming(_ path: String, _ step: () throws -> Void) throws {
        do {
            try step()
        } catch let error as SystemCallError {
            throw BackupError("\(path): \(error.description)")
        }
    }

    private static func failure(_ path: String) -> BackupError {
        BackupError("\(path): \(DataBackup.reason)")
    }
}
