import ArgumentParser
import Dunlin
import Support

/// Converts a mosquitto configuration to a settings file, with a comment for each line that has no equivalent.
///
/// Comments never quote the values of unknown options or credentials, which may be passwords.
struct MosquittoTranslation {
    /// How a converted file begins.
    static let heading: String = "# Dunlin configuration, generated from"

    /// The most listeners that are converted. It exceeds a node's limit, so that the operator can remove the surplus
    /// from the result.
    private static let listenersMax: Int = 2 * ListedListener.countMax
    private static let pemBytesMax: Int = 16 * 1024 * 1024

    private let path: String
    private let broker: MosquittoConfiguration.Section
    private var node: TranslatedSettings
    private var listeners: [TranslatedListener] = []
    private(set) var bridges: [TranslatedBridge] = []
    /// The notes for the operator, in the order of the lines.
    private(set) var notes: [String] = []
    /// The command that imports a plugin's users.
    let importCommand: String?
    let usersFile: String?
    /// The path of mosquitto's database; nil without persistence.
    let databaseFile: String?
    /// The names of the bridges, by the client IDs of their local sessions in mosquitto.
    private(set) var bridgeNames: [String: String] = [:]

    /// - Parameter isImported: whether the caller imports the data itself, so that no note tells the operator to import
    ///   it.
    /// - Throws: `MosquittoFiles.Failure` if the file is unreadable or is not a mosquitto configuration.
    init(_ path: String, _ files: MosquittoFiles, hostName: String, isImported: Bool = false) throws {
        let lines = try files.lines(of: path)
        guard
            lines.isEmpty
                || lines.contains(where: { MosquittoOption(MosquittoOption.renamed[$0.option] ?? $0.option) != nil })
        else {
            throw MosquittoFiles.Failure(
                description: "\(path) contains no mosquitto options; specify a mosquitto.conf file"
            )
        }
        guard lines.count(where: { $0.option == "listener" }) <= Self.listenersMax else {
            throw MosquittoFiles.Failure(
                description: "\(path) has too many listeners; a node supports up to \(ListedListener.countMax)"
            )
        }
        let configuration = MosquittoConfiguration(lines)
        guard configuration.bridges.count <= BridgeConfiguration.countMax else {
            throw MosquittoFiles.Failure(
                description: "\(path) has too many bridges; a node supports up to \(BridgeConfiguration.countMax)"
            )
        }
        self.path = path
        self.importCommand = configuration.accessPlugin?.importCommand
        self.usersFile = configuration.accessPlugin?.usersFile?.value
        self.broker = configuration.broker
        let file: String = lines.last { $0.option == "persistence_file" }?.value ?? "mosquitto.db"
        let location: String? = configuration.broker["persistence_location"]?.value
        self.databaseFile = configuration.broker.isOn("persistence") ? location?.appendingPath(file) ?? file : nil
        self.node = TranslatedSettings(SettingCatalogue(try NodeOptions.parse([])))
        let passwords = configuration.listeners.compactMap { $0["password_file"] }.first
        let rules = configuration.listeners.compactMap { $0["acl_file"] }.first
        let catalogue = SettingCatalogue(try ListedListener.parse([]))
        self.listeners = configuration.listeners.map {
            TranslatedListener(
                $0,
                isLocalOnly: configuration.isLocalOnly,
                files: [passwords, rules].compactMap(\.self),
                plugin: configuration.accessPlugin,
                catalogue
            )
        }
        self.node.set("gossip-port", "off", because: "to form a cluster, delete this line and set join")
        self.translatePasswords(passwords, configuration, files)
        self.translateRules(rules, configuration, files)
        self.translateStorage()
        if !isImported, self.databaseFile != nil {
            self.node.note(
                self.broker["persistence"],
                "import mosquitto.db into the running node with '\(ProgramName.current) import'"
            )
        }
        if !isImported, let command: String = self.importCommand {
            self.node.note(configuration.accessPlugin?.usersFile, "after starting the node, run: \(command)")
        }
        configuration.accessPlugin?.translate(into: &self.node)
        self.translateLimits()
        self.translateLog()
        self.translateBridges(configuration.bridges, files, hostName: hostName)
        for option in ["certfile", "keyfile", "cafile", "crlfile"] {
            for line in configuration.distinctFiles(option) {
                self.check(line, files, bytesMax: Self.pemBytesMax) { _ in [] }
            }
        }
        let notes = configuration.notes + self.node.notes + self.listeners.flatMap(\.settings.notes)
        let settings = try Settings(arguments: ["--config", "this file"], environment: [:]) { [yaml] _ in yaml }
        self.notes = MosquittoNotes.format(notes, lines: lines, problems: settings.problems)
    }

    /// How many listeners are written as comments.
    var closedCount: Int { self.listeners.count { !$0.obstacles.isEmpty } }

    /// How many bridges are written as comments.
    var disabledBridgeCount: Int { self.bridges.count { !$0.obstacles.isEmpty } }

    var yaml: String {
        var lines = ["\(Self.heading) \(self.path.escaped).", ""] + self.node.lines
        let isEmpty = self.closedCount == self.listeners.count
        lines += ["", ListedListener.key + (isEmpty ? ": []  # delete the brackets when you enable a listener" : ":")]
        for listener in self.listeners {
            lines += listener.obstacles.map { "  # This listener is disabled: \($0.escaped)." }
            let indent = listener.obstacles.isEmpty ? "  " : "  #"
            lines += listener.settings.lines.enumerated().map { indent + ($0 == 0 ? "- " : "  ") + $1 }
        }
        if !self.bridges.isEmpty {
            let hasEnabled: Bool = self.disabledBridgeCount < self.bridges.count
            lines += ["", hasEnabled ? "bridges:" : "bridges: {}  # delete the braces when you enable a bridge"]
            lines += self.bridges.flatMap(\.lines)
        }
        if !self.notes.isEmpty {
            lines +=
                ["", "# Options that were not converted or that behave differently:"] + self.notes.map { "# \($0)" }
        }
        return lines.joined(separator: "\n") + "\n"
    }

    // MARK: Files

    /// Adds notes about any problems with the file that a line names.
    private mutating func check(
        _ line: MosquittoLine?,
        _ files: MosquittoFiles,
        bytesMax: Int = FileContents.bytesMax,
        _ warnings: (String) throws -> [String]
    ) {
        guard let line else { return }
        if !line.value.hasPrefix("/") {
            self.node.note(line, "the path is relative to the node's working directory")
        }
        do {
            for warning in try warnings(files.text(line.value, bytesMax)) { self.node.note(line, warning) }
        } catch {
            self.node.note(line, "cannot load \(line.value): \(plainDescription(of: error))")
        }
    }

    private mutating func translatePasswords(
        _ nodeWide: MosquittoLine?,
        _ configuration: MosquittoConfiguration,
        _ files: MosquittoFiles
    ) {
        self.node.set("password-file", from: nodeWide, \.value)
        for line in configuration.distinctFiles("password_file") {
            self.check(line, files) { try PasswordFile($0).warnings(line.value) }
        }
    }

    private mutating func translateRules(
        _ nodeWide: MosquittoLine?,
        _ configuration: MosquittoConfiguration,
        _ files: MosquittoFiles
    ) {
        let source = self.broker["check_retain_source"]
        guard nodeWide != nil || self.importCommand != nil else {
            return self.node.note(source, "not needed without an ACL file")
        }
        self.node.set("acl-file", from: nodeWide, \.value)
        // mosquitto's manual says that this option is on by default, but it is off.
        self.node.setToggle("check-retain-source", from: source)
        for line in configuration.distinctFiles("acl_file") {
            let hasOpenListener: Bool = self.listeners.contains { $0.aclPath == line.value && !$0.authenticates }
            self.check(line, files) { text in
                let file = try ACLFile(text)
                guard file.namesUsers, hasOpenListener else { return file.warnings }
                return file.warnings + ["per-user ACL rules apply only to authenticated clients; set password-file"]
            }
        }
    }

    // MARK: Bridges

    private mutating func translateBridges(
        _ sections: [MosquittoConfiguration.Section],
        _ files: MosquittoFiles,
        hostName: String
    ) {
        for section in sections {
            let bridge: TranslatedBridge = TranslatedBridge(section, hostName: hostName, after: self.bridges)
            self.bridges.append(bridge)
            let localID: String = section["local_clientid"]?.value ?? "local.\(bridge.configuration.clientID)"
            self.bridgeNames[localID] = bridge.configuration.name
            self.node.note(section["local_clientid"], "not needed: the local client ID is $bridge/NAME")
            for note in bridge.notes { self.node.note(note.line, note.text) }
            for line in bridge.fileLines { self.check(line, files, bytesMax: Self.pemBytesMax) { _ in [] } }
        }
        guard !sections.isEmpty else { return }
        for option in ["max_queued_messages", "max_queued_bytes"] {
            self.node.note(self.broker[option], "does not apply to bridges; set their queue-size")
        }
        if self.broker.isOn("queue_qos0_messages") {
            self.node.note(
                self.broker["queue_qos0_messages"],
                "does not apply to bridges; set upgrade-qos to true and give their outgoing rules QoS 1"
            )
        }
    }

    // MARK: The broker's options

    private mutating func translateStorage() {
        let (persistence, location) = (self.broker["persistence"], self.broker["persistence_location"])
        guard persistence?.isOn == true else {
            for line in [persistence, location] {
                self.node.note(line, "Dunlin stores its data by default; set data to off to keep it only in memory")
            }
            return
        }
        // Debian's default folder belongs to the mosquitto user. Any other folder is kept, because it may be a
        // container's only persistent volume.
        let folder = location.flatMap { $0.value.hasPrefix("/var/lib/mosquitto") ? nil : $0.value }
        self.node.set("data", from: location ?? persistence) { _ in folder?.appendingPath("dunlin") ?? "/var/lib/dunlin"
        }
    }

    private mutating func translateLimits() {
        let broker = self.broker
        self.translatePacketSize()
        for key in ["max-inflight", "receive-maximum"] {
            self.node.set(key, from: broker["max_inflight_messages"]) { $0.limit ?? "\(UInt16.max)" }
        }
        if !self.node.has("max-inflight") { self.node.set("max-inflight", "20", because: "mosquitto's default") }
        self.node.set("max-queued-messages", from: broker["max_queued_messages"]) { $0.limit ?? "\(Int32.max)" }
        self.node.set("max-queued-bytes", from: broker["max_queued_bytes"], \.limit)
        if !self.node.has("max-queued-bytes") {
            self.node.note(
                broker["max_queued_bytes"],
                "max-queued-bytes is 64M unless you set it; stored queues then follow the free disk space"
            )
        }
        self.node.set("max-connections", from: broker["global_max_connections"], \.limit)
        self.node.set("topic-alias-maximum", from: broker["max_topic_alias"], \.word)
        self.node.set("outbound-topic-aliases", from: broker["max_topic_alias_broker"], \.word)
        self.node.set("sys-interval", from: broker["sys_interval"], \.word)
        self.node.setToggle("queue-qos0", from: broker["queue_qos0_messages"])
        self.node.setToggle("retain", from: broker["retain_available"])
        self.node.set("max-session-expiry", from: broker["persistent_client_expiration"]) {
            Self.seconds($0.word) ?? $0.word
        }
        // The largest value is the default of some releases, and is meant as no limit.
        self.node.set("max-keep-alive", from: broker["max_keepalive"]) { $0.word == "\(UInt16.max)" ? nil : $0.limit }
        if self.node.has("max-keep-alive") {
            self.node.set("max-keep-alive-mqtt3", "true", because: "matches mosquitto 2.0.12 and later")
        } else {
            self.node.note(broker["max_keepalive"], "without max-keep-alive there is no limit")
        }
        self.node.note(broker["per_listener_settings"], "not needed: each listener can have its own access settings")
    }

    private static let packetBytesMax = 268_435_455
    /// The bytes allowed for a packet's topic and properties, in addition to its payload.
    private static let headerBytes = 1024

    private mutating func translatePacketSize() {
        let (packet, payload) = (self.broker["max_packet_size"], self.broker["message_size_limit"])
        let limits = [(packet, 0), (payload, Self.headerBytes)].compactMap { line, more in
            line.map { (line: $0, bytes: min($0.limit.flatMap { Int($0) } ?? .max, Self.packetBytesMax - more) + more) }
        }
        guard let least = limits.min(by: { $0.bytes < $1.bytes }) else {
            return self.node.set(
                "max-packet-size",
                "\(Self.packetBytesMax)",
                because: "the default of mosquitto 2.0; a lower limit is safer"
            )
        }
        self.node.set("max-packet-size", ["\(least.bytes)"], from: least.line)
        guard payload?.limit != nil else { return }
        self.node.note(
            payload,
            "max-packet-size limits whole packets, and a client that sends a larger one is disconnected"
        )
    }

    /// Converts a duration such as `14d` to seconds.
    private static func seconds(_ text: String) -> String? {
        let day = 86_400
        let units: [Character: Int] = ["s": 1, "h": 3600, "d": day, "w": 7 * day, "m": 30 * day, "y": 365 * day]
        guard let unit = text.last.flatMap({ units[$0] }), let count = Int32(text.dropLast()) else { return nil }
        return "\(Int64(count) * Int64(unit))"
    }

    private mutating func translateLog() {
        let destinations = self.broker.all("log_dest")
        let file = destinations.last { $0.word == "file" }
        self.node.set("log-file", from: file) { line in
            let path = String(line.value.dropFirst(line.word.count).drop(while: \.isWhitespace))
            // mosquitto's own log folder belongs to the user mosquitto, so the node logs to another folder.
            return path.hasPrefix("/var/log/mosquitto") ? "/var/log/dunlin/dunlin.log" : path
        }
        for line in destinations where line != file {
            self.node.note(
                line,
                """
                logs go to log-file if set, otherwise to standard error (the journal under systemd); the web console \
                also shows them
                """
            )
        }
        let levels: [String: LogLevel] = [
            "all": .debug, "debug": .debug, "warning": .warning, "error": .error, "none": .critical,
        ]
        let wanted = self.broker.all("log_type").map { levels[$0.word] ?? .info }
        self.node.set("log-level", from: self.broker["log_type"]) { _ in
            LogLevel.allCases.first(where: wanted.contains)?.rawValue
        }
    }
}
