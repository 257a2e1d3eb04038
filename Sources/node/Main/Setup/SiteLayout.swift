import Dunlin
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

/// Where this host keeps its settings and data, and how its node is started.
struct SiteLayout {
    static let clusterKeyName: String = "cluster.keys"

    let directory: String
    let keepalivedFile: String
    private(set) var dataDirectory: String
    /// Nil if the operator starts the node.
    let service: InstalledService?

    var settingsFile: String { self.path("dunlin.yaml") }
    var environmentFile: String { self.path("dunlin.env") }
    /// The cluster key file. It is in the data directory, because the node rewrites it during a key rotation.
    var clusterKeyFile: String { "\(self.dataDirectory)/\(Self.clusterKeyName)" }
    /// A copy of the CA's certificate that every user can read; nil without a service.
    var publicCAFile: String? { self.service.map { _ in "/etc/dunlin-ca.pem" } }
    /// Nil if the node runs as the current user.
    var account: Account? { self.service == nil ? nil : Account(named: Account.serviceName) }
    var hasSystemd: Bool { self.service != nil && access("/run/systemd/system", F_OK) == 0 }

    /// - Parameter directory: nil for the system's directories.
    init(directory: String?) throws {
        if let directory {
            self.directory = Self.absolute(directory)
            guard Self.isPlain(self.directory) else {
                throw SetupError("choose a --directory whose path has only letters, digits and the characters /._-+@")
            }
            self.keepalivedFile = self.directory + "/keepalived.conf"
            self.dataDirectory = self.directory + "/data"
            self.service = nil
        } else {
            guard geteuid() == 0 else { throw SetupError("run this command with sudo, or add --directory DIR") }
            self.directory = "/etc/dunlin"
            self.keepalivedFile = "/etc/keepalived/keepalived.conf"
            self.dataDirectory = "/var/lib/dunlin"
            self.service = try InstalledService.find()
        }
        for path in [self.directory, self.environmentFile, self.keepalivedFile] { try Self.requireTrusted(path) }
        for path in self.service?.files ?? [] { try Self.requireTrusted(path) }
        let invocation = try self.invocation()
        let named = try Settings(arguments: invocation.arguments, environment: invocation.environment) { _ in "" }
        try Self.requireTrusted(named.options.config?.path ?? self.settingsFile)
        if let data: String = try invocation.settings().options.storage.data?.path { self.dataDirectory = data }
    }

    func path(_ name: String) -> String { "\(self.directory)/\(name)" }

    /// What the node would be started with now.
    func invocation() throws -> Invocation {
        if let service { return Invocation(arguments: service.arguments, environment: try service.environment()) }
        return Invocation(
            arguments: [],
            environment: ServiceUnit.variables(inFile: try Self.text(self.environmentFile) ?? "")
        )
    }

    func warnOfMedium() {
        guard let medium = DataMedium.of(directory: self.dataDirectory) else { return }
        report("Warning: " + medium.warning(about: "The data directory \(self.dataDirectory)"))
    }

    /// Whether a path needs no quotes in YAML, a shell or an environment file.
    static func isPlain(_ path: String) -> Bool { path.allSatisfy(Self.isPathCharacter) }

    static func isPathCharacter(_ character: Character) -> Bool {
        character.isLetter || character.isNumber || "/._-+@".contains(character)
    }

    static func absolute(_ path: String) -> String {
        let whole: String = path.hasPrefix("/") ? path : "\(FileManager.default.currentDirectoryPath)/\(path)"
        return "/" + whole.split(separator: "/").filter { $0 != "." }.joined(separator: "/")
    }

    /// Throws if root would take settings from a path, or leave secrets at one, that the service's user can change.
    static func requireTrusted(_ path: String, otherwise alternative: String? = nil) throws(SetupError) {
        guard PathAccess.isUntrusted(path) else { return }
        throw SetupError(
            """
            the user \(Account.serviceName) can change \(path.escaped), so root does not trust it with settings; \
            \(alternative ?? "check its content, and let only root write to it and to the directories above it")
            """
        )
    }

    static func read(_ path: String) throws(SetupError) -> [UInt8] {
        do {
            return try PathAccess.read(path)
        } catch {
            throw SetupError("cannot read \(path.escaped): \(error)")
        }
    }

    static func readIfPresent(_ path: String) throws(SetupError) -> [UInt8]? {
        access(path, F_OK) != 0 && errno == ENOENT ? nil : try Self.read(path)
    }

    /// - Returns: nil if the file does not exist.
    static func text(_ path: String) throws(SetupError) -> String? {
        guard let bytes: [UInt8] = try Self.readIfPresent(path) else { return nil }
        return try Self.text(bytes, of: path)
    }

    static func text(_ bytes: [UInt8], of path: String) throws(SetupError) -> String {
        do {
            return try FileText.decode(bytes)
        } catch {
            throw SetupError("cannot read \(path.escaped): \(error)")
        }
    }
}
