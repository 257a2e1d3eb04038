import Dunlin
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

/// The files that `init` or `join` writes, in order. Without `--force`, nothing is written if any of them would replace
/// a file with other content.
struct FilePlan {
    enum Access {
        case everybody
        case nodeReads
        case nodeWrites
        case ownerOnly
    }

    private enum Change: String {
        case create, replace, keep
    }

    private struct File {
        let path: String
        let content: [UInt8]
        let access: Access
        let change: Change
    }

    let layout: SiteLayout
    private var files: [File] = []

    init(_ layout: SiteLayout) {
        self.layout = layout
    }

    mutating func add(_ path: String, _ text: String, _ access: Access = .nodeReads) throws(SetupError) {
        try self.add(path, Array(text.utf8), access)
    }

    mutating func add(_ path: String, _ content: [UInt8], _ access: Access = .nodeReads) throws(SetupError) {
        var change: Change = .create
        if let old: [UInt8] = try SiteLayout.readIfPresent(path) {
            var isSample: Bool = false
            if path == self.layout.environmentFile {
                isSample = SettingsText(try SiteLayout.text(old, of: path)).isSample
            }
            change = old == content ? .keep : isSample ? .create : .replace
        }
        self.files.removeAll { $0.path == path }
        self.files.append(File(path: path, content: content, access: access, change: change))
    }

    /// Adds `dunlin.env`. It comes last, so that a node never starts with some of the files missing.
    ///
    /// - Parameter host: the values of `SettingsText.hostKeys`.
    mutating func addEnvironment(_ host: [String: String], to text: String?) throws(SetupError) {
        var environment = SettingsText(text ?? "# The settings of this host. They override those in dunlin.yaml.\n")
        let hasFile: Bool = self.files.contains { $0.path == self.layout.settingsFile }
        environment.setVariable(SettingCatalogue.fileKey, to: hasFile ? self.layout.settingsFile : nil)
        for key in SettingsText.hostKeys {
            environment.setVariable(key, to: key == "data" ? self.layout.dataDirectory : host[key])
        }
        try self.add(self.layout.environmentFile, environment.text, .ownerOnly)
    }

    /// The settings that the node would have afterwards.
    ///
    /// - Throws: the exit status 64 if they are invalid.
    func settings(adding arguments: [String] = []) throws -> Settings {
        func text(_ path: String) throws(AccessFileError) -> String {
            try FileText.decode(self.files.first { $0.path == path }?.content ?? [])
        }
        let environment = ["DUNLIN_DATA": self.layout.dataDirectory].merging(
            ServiceUnit.variables(inFile: try text(self.layout.environmentFile))
        ) { $1 }
        let settings = try Settings(arguments: arguments, environment: environment, readFile: text)
        try settings.requireNoProblems()
        return settings
    }

    /// Whether all files already have their planned content.
    var changesNothing: Bool { self.files.allSatisfy { $0.change == .keep } }

    /// Prints how the settings files would change.
    func showDifferences() throws(SetupError) {
        for file in self.files
        where file.change == .replace && [".yaml", ".yml", ".env", ".conf"].contains(where: file.path.hasSuffix) {
            let old = SettingsText(try SiteLayout.text(file.path) ?? "")
            report("Changes to \(file.path):")
            for line in SettingsText(try SiteLayout.text(file.content, of: file.path)).differences(from: old) {
                report("  \(line.escaped)")
            }
        }
    }

    func requireNoConflicts() throws(SetupError) {
        let paths: [String] = self.files.filter { $0.change == .replace }.map { "  \($0.path)\n" }
        guard !paths.isEmpty else { return }
        throw SetupError(
            "these files have other content; nothing was changed:\n\(paths.joined())Add --force to replace them."
        )
    }

    func apply(force: Bool, isDryRun: Bool) throws(SetupError) {
        if !force { try self.requireNoConflicts() }
        for file in self.files {
            do {
                if !isDryRun, file.change != .keep { try self.write(file) }
            } catch {
                throw SetupError("cannot write \(file.path): \(error); correct that and repeat the command")
            }
            report("\(file.change)\t\(file.path)")
        }
        guard !isDryRun else { return report("This was a dry run. Nothing was changed.") }
        if let copy: String = self.layout.publicCAFile { try self.publishCA(at: copy) }
    }

    /// Lets every user read a copy of the CA's certificate. The settings directory stays closed to them, because files
    /// that are added later rely on its mode.
    private func publishCA(at path: String) throws(SetupError) {
        guard let certificate = try SiteLayout.readIfPresent(self.layout.path(SiteCA.certificateName)) else { return }
        var status = stat()
        if stat(self.layout.directory, &status) == 0 { chmod(self.layout.directory, status.st_mode & 0o7770) }
        guard try SiteLayout.readIfPresent(path) != certificate else { return }
        do {
            try self.write(File(path: path, content: certificate, access: .everybody, change: .create))
        } catch {
            throw SetupError("cannot write \(path): \(error); correct that and repeat the command")
        }
    }

    private func write(_ file: File) throws {
        let directory: String = Self.parent(of: file.path)
        try self.makeDirectory(directory, file.access)
        try PathAccess(inside: directory).perform { try self.write(file, in: directory) }
    }

    private func write(_ file: File, in directory: String) throws(SystemCallError) {
        let draft: String = file.path + ".partial"
        unlink(draft)
        let descriptor: CInt = open(draft, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw .last }
        defer {
            close(descriptor)
            unlink(draft)
        }
        let (user, group, mode): (uid_t, gid_t, mode_t) = self.permissions(file.access)
        guard fchown(descriptor, user, group) == 0, fchmod(descriptor, mode) == 0 else { throw .last }
        try DurableFile.writeAll(file.content, to: descriptor)
        try DurableFile.sync(descriptor)
        var number: Int = 1
        while file.change == .replace, link(file.path, file.path + (number == 1 ? ".old" : ".old\(number)")) != 0 {
            guard errno == EEXIST else { throw .last }
            number += 1
        }
        // This replaces a symbolic link, and never the file that it points to.
        try DurableFile.move(draft, to: file.path)
        DurableFile.syncDirectoryIfPossible(directory)
    }

    func makeDirectory(_ path: String, _ access: Access) throws {
        guard path != "/" else { return }
        let isInside: Bool = path.hasPrefix(self.layout.directory + "/") && path != self.layout.dataDirectory
        let parent: String = Self.parent(of: path)
        try self.makeDirectory(parent, (parent + "/").hasPrefix(self.layout.directory + "/") ? .nodeReads : .everybody)
        var status = stat()
        if lstat(path, &status) == 0 {
            // A symbolic link could lead an invitation's file out of the directory.
            if isInside, status.st_mode & S_IFMT != S_IFDIR { throw SystemCallError(code: ENOTDIR) }
            return
        }
        let (user, group, mode): (uid_t, gid_t, mode_t) = self.permissions(access == .ownerOnly ? .nodeReads : access)
        try PathAccess(inside: parent).perform {
            guard mkdir(path, 0o700) == 0, chown(path, user, group) == 0, chmod(path, mode | (mode & 0o444) >> 2) == 0
            else { throw SystemCallError.last }
        }
    }

    /// The owner, group and mode for a kind of access. An ID of `.max` leaves the owner or group unchanged.
    private func permissions(_ access: Access) -> (uid_t, gid_t, mode_t) {
        switch (access, self.layout.account) {
        case (.everybody, _): (.max, .max, 0o644)
        case (.nodeReads, let account?): (.max, account.groupID, 0o640)
        case (.nodeWrites, let account?): (account.userID, account.groupID, 0o600)
        default: (.max, .max, 0o600)
        }
    }

    private static func parent(of path: String) -> String {
        "/" + path.split(separator: "/").dropLast().joined(separator: "/")
    }
}
