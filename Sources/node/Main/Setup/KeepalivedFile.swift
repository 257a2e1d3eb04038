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

    /// The file's text, with the executable path and service check of the sample in place of this host's.
    var text: String { self.content.text }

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
        try SiteLayout.text(layout.keepalivedFile).flatMap { KeepalivedFile($0) }
    }

    /// Adds the files for this host.
    ///
    /// - Parameter partner: the other host's addresses.
    /// - Returns: the partner's address on the virtual address's network.
    @discardableResult
    func add(to plan: inout FilePlan, partner: [String], _ network: HostNetwork) throws(SetupError) -> String {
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
        var text = SettingsText(Self.addingMissingParts(to: self.text))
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
        if plan.layout.service != nil { try plan.add(Self.dropInPath, Self.dropIn, .everybody) }
        return other
    }

    private func value(_ prefix: String) -> String { (self.content.line(prefix) ?? "").filter { !$0.isWhitespace } }

    /// Adds the paragraphs of the sample that the file of release 0.5.0 lacks.
    private static func addingMissingParts(to text: String) -> String {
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
