import CDunlinGateway
import Dunlin
import DunlinControl
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A `keepalived.conf` that is based on the sample, with any changes that the operator has made.
struct KeepalivedFile {
    private static let sampleProgram: String = "/usr/local/bin/dunlin"
    /// The program's path in the samples of releases before 0.7.0.
    private static let formerProgram: String = "/usr/local/bin/node"
    private static let serviceCheck: String = "\"/usr/bin/test -d /run/dunlin\""
    private static let processCheck: String = "\"\(Self.sampleProgram) status\""
    private static let dropInPath: String = "/etc/systemd/system/keepalived.service.d/dunlin.conf"
    // The C strings are constants that end with a zero byte.
    private static let sample: String = String(cString: dunlin_keepalived_sample())
    private static let dropIn: String = String(cString: dunlin_keepalived_drop_in())

    private var content: SettingsText

    /// The file's text for an invitation. It has the sample's service check, and the former path of the program, which
    /// is the only one that release 0.6.0 replaces with its own. The source address is commented out, because that
    /// release would copy it to the joining host.
    var text: String {
        var source = VRRPSource(in: self.content.text)
        source.disable()
        var exported = SettingsText(source.text)
        exported.replace([Self.sampleProgram: Self.formerProgram])
        return exported.text
    }

    /// The address from which the file's host sends VRRP; nil if keepalived chooses it.
    var source: String? { VRRPSource(in: self.content.text).address }

    var virtualAddress: String {
        get { self.value("$FLOATING=") }
        set { self.content.setLine("$FLOATING=", to: newValue) }
    }

    /// The address to which the file's host sends VRRP.
    var partner: String { self.value("$OTHER=") }
    var advertisementInterval: TimeAmount {
        .milliseconds(Int64(min(max(Double(self.value("    advert_int ")) ?? 1, 0), 60) * 1000))
    }

    init() {
        self.content = SettingsText(Self.sample)
    }

    /// - Returns: nil if the file is not based on the sample.
    init?(_ installed: String) {
        var text = SettingsText(installed)
        guard text.line("$FLOATING=") != nil, text.line("$OTHER=") != nil else { return nil }
        for program in [ExternalCommand.ownPath, Self.formerProgram] { text.replace([program: Self.sampleProgram]) }
        if text.text.contains(Self.processCheck) { text.setLine("    script_user ", to: Account.serviceName) }
        self.content = SettingsText(text.text.replacing(Self.processCheck, with: Self.serviceCheck))
    }

    static func installed(in layout: SiteLayout) throws(SetupError) -> KeepalivedFile? {
        guard let text = try SiteLayout.text(layout.keepalivedFile) else { return nil }
        var source = VRRPSource(in: text)
        source.clearIfDisabled()
        return KeepalivedFile(source.text)
    }

    /// Adds the files for this host.
    ///
    /// - Parameter own: the addresses to which the other host may send VRRP, with the most likely one first.
    /// - Parameter partner: the other host's addresses.
    /// - Returns: the partner's address on the virtual address's network.
    @discardableResult
    func add(
        to plan: inout FilePlan,
        own: [String?],
        partner: [String],
        _ network: HostNetwork
    ) throws(SetupError) -> String {
        let address = self.virtualAddress
        guard let interface: String = network.interface(for: address) else {
            throw SetupError(
                """
                the virtual address \(address.escaped) is not a host address on this host's networks; \
                --virtual-address must be an unused IPv4 address on the network of \
                \(network.addresses.joined(separator: " or "))
                """
            )
        }
        let others = partner.compactMap { HostNetwork.resolve($0)?.ipAddress }
        guard let other = others.first(where: { network.interface(for: $0) == interface }) else {
            throw SetupError(
                """
                the other host's address \(partner.first?.escaped ?? "") is not on the network of the virtual address \
                \(address.escaped), which VRRP must use; give "init" both hosts' addresses on that network as --hosts
                """
            )
        }
        guard !plan.layout.hasSystemd || ExternalCommand.isInstalled("keepalived") else {
            throw SetupError(
                "the virtual address needs keepalived; run \"apt install keepalived\" and repeat this command"
            )
        }
        var source = VRRPSource(in: Self.addingMissingParts(to: self.content.text))
        source.choose(from: own.compactMap(\.self), among: network.addresses(on: interface).filter { $0 != address })
        var text = SettingsText(Self.withShellsOfThisHost(source.text))
        if plan.layout.service == nil {
            text = SettingsText(text.text.replacing(Self.serviceCheck, with: Self.processCheck))
            // The entry is copied before the next lookup can overwrite it.
            text.setLine(
                "    script_user ",
                to: getpwuid(geteuid()).map { String(cString: $0.pointee.pw_name) } ?? "root"
            )
        }
        text.setLine("$OTHER=", to: other)
        text.setLine("$INTERFACE=", to: interface)
        let release = "/" + AddressRelease.fileName
        if let old = text.lines.first(where: { $0.hasSuffix(release) })?.split(separator: " ").last {
            text.replace([String(old): plan.layout.dataDirectory + release])
        }
        text.replace([Self.sampleProgram: ExternalCommand.ownPath])
        try plan.add(plan.layout.keepalivedFile, text.text, .everybody)
        if plan.layout.service != nil { try plan.add(Self.dropInPath, Self.completeDropIn(), .everybody) }
        return other
    }

    private func value(_ prefix: String) -> String { (self.content.line(prefix) ?? "").filter { !$0.isWhitespace } }

    /// The installed drop-in file, with the sample's last paragraph if it lacks that; otherwise the sample.
    private static func completeDropIn() throws(SetupError) -> String {
        guard let text = try SiteLayout.text(Self.dropInPath).map(SettingsText.init), !text.hasOnlyComments else {
            return Self.dropIn
        }
        guard !text.text.contains(VRRPSource.keyword) else { return text.text }
        let section = text.lines.last { $0.hasPrefix("[") } == "[Service]" ? "" : "[Service]\n"
        return "\(text.text)\n\(section)\(Self.dropIn.split(separator: "\n\n").last ?? "")"
    }

    /// Names the shells by their real directory. keepalived 2.3 does not run a script as root if its path has a symbolic
    /// link, which `/bin` is on most systems. On the others, the shells are not in `/usr/bin`.
    private static func withShellsOfThisHost(_ text: String) -> String {
        ["sh", "bash"].reduce(text) { text, shell in
            let (merged, separate) = ("\"/usr/bin/\(shell) ", "\"/bin/\(shell) ")
            return access("/usr/bin/\(shell)", X_OK) == 0
                ? text.replacing(separate, with: merged) : text.replacing(merged, with: separate)
        }
    }

    /// Adds the parts of the sample that the files of releases 0.5.0 and 0.6.0 lack.
    private static func addingMissingParts(to original: String) -> String {
        var text = original
        if !text.contains("max_auto_priority"), let global = text.firstRange(of: "global_defs {\n"),
            let end = text[global.lowerBound...].firstRange(of: "\n}")?.lowerBound
        {
            let lines = Self.sample.split(separator: "\n").prefix { $0 != "}" }.suffix(2)
            text.insert(contentsOf: "\n" + lines.joined(separator: "\n"), at: end)
        }
        let paragraphs = Self.sample.dropLast("\n}\n".count).split(separator: "\n\n")
        func paragraph(_ words: String) -> Substring { paragraphs.first { $0.contains(words) } ?? "" }
        guard let start = text.firstRange(of: "vrrp_instance mqtt {")?.lowerBound,
            let end = text[start...].firstRange(of: "\n}")?.lowerBound
        else { return text }
        var (before, within) = ("", "")
        if !text.contains(AddressRelease.fileName) {
            before = "\(paragraph(AddressRelease.fileName))\n\n"
            within = "\n\n\(paragraph("    track_file {"))"
        }
        if !text.contains("notify_master") { within += "\n\n\(paragraph("notify_master"))" }
        return "\(text[..<start])\(before)\(text[start..<end])\(within)\(text[end...])"
    }
}
