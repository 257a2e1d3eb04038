import Dunlin
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The files with which a node takes the place of mosquitto.
struct ConvertedSettings {
    /// The folders that the service's sandbox hides.
    private static let hiddenFolders: [String] = ["/home/", "/root/", "/tmp/", "/var/tmp/"]

    private(set) var plan: FilePlan
    /// An earlier run has written the settings file, which has been edited since or is out of date.
    private(set) var keepsSettingsFile: Bool = false
    /// The paths of the copies of files that the service cannot read, keyed by the original paths.
    private(set) var copies: [String: String] = [:]
    private var yaml: SettingsText
    private var environment = SettingsText("# The settings of this host. They override those in dunlin.yaml.\n")

    /// - Parameter given: the settings on the command line.
    init(
        _ translation: MosquittoTranslation,
        _ given: [String: [String]],
        _ layout: SiteLayout,
        force: Bool
    ) throws {
        self.plan = FilePlan(layout)
        self.yaml = SettingsText(translation.yaml)
        // The service has its own data directory, and logs to the journal.
        for key in ["data", "log-file"] { self.yaml.setLine("\(key):", to: nil) }
        if let text: String = try SiteLayout.text(layout.environmentFile), !SettingsText(text).isSample {
            self.environment = SettingsText(text).opened
        }
        for (key, values) in given.sorted(by: { $0.key < $1.key }) {
            self.environment.setVariable(key, to: values.joined(separator: ","))
        }
        try self.copyUnreadable(self.trialSettings([]).inputFiles)
        if !force, let old: SettingsText = try SiteLayout.text(layout.settingsFile).map(SettingsText.init),
            old.lines.first == self.yaml.lines.first, old.text != self.yaml.text
        {
            (self.yaml, self.keepsSettingsFile) = (old, true)
        }
        self.environment.setVariable(SettingCatalogue.fileKey, to: layout.settingsFile)
        self.environment.setVariable("data", to: layout.dataDirectory)
        try self.plan.add(layout.settingsFile, self.yaml.text)
        try self.plan.add(layout.environmentFile, self.environment.text, .ownerOnly)
    }

    /// The settings for a trial before any file is written.
    func trialSettings(_ arguments: [String]) throws -> Settings {
        let originals = Dictionary(self.copies.map { ($1, $0) }) { first, _ in first }
        var (yaml, environment): (SettingsText, SettingsText) = (self.yaml, self.environment)
        yaml.replace(originals)
        environment.replace(originals)
        return try Settings(
            arguments: ["--config", self.plan.layout.settingsFile] + arguments,
            environment: ServiceUnit.variables(inFile: environment.text)
        ) { [yaml] _ in yaml.text }
    }

    /// Plans copies of the files that the service cannot read. The other files stay in place, so that renewed
    /// certificates and new passwords take effect.
    private mutating func copyUnreadable(_ paths: [String]) throws {
        let layout: SiteLayout = self.plan.layout
        let unreadable: [String]? = try layout.account?.perform {
            paths.filter {
                !$0.hasPrefix("/") || Self.hiddenFolders.contains(where: $0.hasPrefix) || access($0, R_OK) != 0
            }
        }
        // A missing file is skipped here, because the trial import reports it.
        for path in unreadable ?? [] where access(path, F_OK) == 0 {
            let name = String((path.split(separator: "/").last ?? "").filter(SiteLayout.isPathCharacter))
            var copy: String = layout.path("mosquitto/\(name)")
            while self.copies.values.contains(copy) { copy += "_" }
            self.copies[path] = copy
            try self.plan.add(copy, SiteLayout.read(path))
        }
        self.yaml.replace(self.copies)
        self.environment.replace(self.copies)
    }
}
