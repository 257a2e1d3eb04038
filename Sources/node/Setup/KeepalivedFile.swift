import CDunlinGateway
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A `keepalived.conf` that is based on the sample, with any changes that the operator has made.
struct KeepalivedFile {
    private static let sampleProgram: String = "/usr/local/bin/node"
    private static let serviceCheck: String = "\"/usr/bin/test -d /run/dunlin\""
    private static let processCheck: String = "\"\(Self.sampleProgram) status\""

    let virtualAddress: String
    /// The text as it would be for the sample's executable and service.
    let text: String

    init(virtualAddress: String) {
        // The C string is a constant that ends with a zero byte.
        var text = SettingsText(String(cString: dunlin_keepalived_sample()))
        text.setLine("$FLOATING=", to: virtualAddress)
        self.virtualAddress = virtualAddress
        self.text = text.text
    }

    /// - Returns: nil if the file is not based on the sample.
    init?(_ installed: String) {
        var text = SettingsText(installed)
        guard let address: String = text.line("$FLOATING="), text.line("$OTHER=") != nil else { return nil }
        text.replace([ExternalCommand.ownPath: Self.sampleProgram])
        if text.text.contains(Self.processCheck) { text.setLine("    script_user ", to: Account.serviceName) }
        self.virtualAddress = address.filter { !$0.isWhitespace }
        self.text = text.text.replacing(Self.processCheck, with: Self.serviceCheck)
    }

    /// Adds the file for this host.
    func add(to plan: inout FilePlan, otherHosts: [String], _ network: HostNetwork) throws(SetupError) {
        guard otherHosts.count == 1, let other: SocketAddress = HostNetwork.resolve(otherHosts[0]),
            other.protocol == .inet
        else { throw SetupError("a virtual address needs exactly two hosts with IPv4 addresses") }
        guard let interface: String = network.interface(for: self.virtualAddress) else {
            throw SetupError(
                """
                the virtual address \(self.virtualAddress.escaped) is not a host address on this host's networks; it must \
                be an unused IPv4 address on the network of \(network.addresses.joined(separator: " or "))
                """
            )
        }
        guard !plan.layout.hasSystemd || ExternalCommand.isInstalled("keepalived") else {
            throw SetupError(
                "the virtual address needs keepalived; run \"apt install keepalived\" and repeat this command"
            )
        }
        var text = SettingsText(self.text)
        if plan.layout.service == nil {
            text = SettingsText(self.text.replacing(Self.serviceCheck, with: Self.processCheck))
            // The entry is copied before the next lookup can overwrite it.
            text.setLine(
                "    script_user ",
                to: getpwuid(geteuid()).map { String(cString: $0.pointee.pw_name) } ?? "root"
            )
        }
        text.setLine("$OTHER=", to: other.ipAddress)
        text.setLine("$INTERFACE=", to: interface)
        text.replace([Self.sampleProgram: ExternalCommand.ownPath])
        try plan.add(plan.layout.keepalivedFile, text.text, .everybody)
    }
}
