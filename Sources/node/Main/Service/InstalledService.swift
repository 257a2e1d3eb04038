import Dunlin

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

/// The systemd service that runs this program on this host.
struct InstalledService {
    struct UnreadableFile: Error, CustomStringConvertible {
        let path: String
        let reason: String

        var description: String { "cannot read \(self.path): \(self.reason)" }
    }

    static let name: String = "dunlin.service"

    /// The directories of unit files, in systemd's order of precedence.
    private static let directories: [String] = ["/etc", "/run", "/usr/local/lib", "/usr/lib", "/lib"].map {
        $0 + "/systemd/system/"
    }
    private static let bytesMax: Int = 1 << 20

    private let unit: ServiceUnit
    /// The unit file and its drop-in files.
    private let unitFiles: [String]

    /// - Returns: nil if there is no such service, or if it runs another executable.
    static func find() throws(UnreadableFile) -> InstalledService? {
        let files: FileManager = FileManager.default
        guard let path: String = Self.directories.map({ $0 + Self.name }).first(where: files.fileExists) else {
            return nil
        }
        var dropIns: [String: String] = [:]
        for directory in Self.directories.reversed().map({ $0 + Self.name + ".d/" }) {
            // Most of these directories do not exist.
            for name in (try? files.contentsOfDirectory(atPath: directory)) ?? [] where name.hasSuffix(".conf") {
                dropIns[name] = directory + name
            }
        }
        var unit = ServiceUnit()
        let unitFiles: [String] = [path] + dropIns.sorted(by: <).map(\.value)
        for path in unitFiles { unit.apply(try Self.read(path)) }
        guard let program: String = unit.command.first, Self.isThisProgram(program) else { return nil }
        return InstalledService(unit: unit, unitFiles: unitFiles)
    }

    var arguments: [String] { Array(self.unit.command.dropFirst()) }

    /// All files from which systemd takes the node's arguments and variables, including optional ones that are missing.
    var files: [String] {
        let environmentFiles: [String] = self.unit.environmentFiles.map {
            $0.hasPrefix("-") ? String($0.dropFirst()) : $0
        }
        // Anybody can write to /dev/null, which masks a file, but it stays empty.
        return (self.unitFiles + environmentFiles).filter { (path: String) -> Bool in
            let target: String = (try? FileManager.default.destinationOfSymbolicLink(atPath: path)) ?? path
            return target != "/dev/null" || PathAccess(to: path).isRestricted
        }
    }

    /// The variables that systemd would start the node with.
    func environment() throws(UnreadableFile) -> [String: String] {
        var variables: [String: String] = self.unit.variables
        for file in self.unit.environmentFiles {
            let path = String(file.dropFirst(file.hasPrefix("-") ? 1 : 0))
            if file.hasPrefix("-"), access(path, F_OK) != 0, errno == ENOENT { continue }
            variables.merge(ServiceUnit.variables(inFile: try Self.read(path))) { $1 }
        }
        return variables
    }

    private static func read(_ path: String) throws(UnreadableFile) -> String {
        do {
            return try FileText.decode(PathAccess.read(path, bytesMax: Self.bytesMax))
        } catch {
            throw UnreadableFile(path: path, reason: "\(error)")
        }
    }

    private static func isThisProgram(_ path: String) -> Bool {
        var (own, other): (stat, stat) = (stat(), stat())
        return stat(ExternalCommand.ownPath, &own) == 0 && stat(path, &other) == 0 && own.st_dev == other.st_dev
            && own.st_ino == other.st_ino
    }
}
