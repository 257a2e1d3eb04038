import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinBridge
import DunlinClientCommands
import DunlinControl
import Support

/// What a station needs to connect to headquarters, as `invite --station` writes it and `init --uplink-invitation`
/// reads it. Its only secret is the station's own password.
struct StationInvitation: Codable, Equatable {
    static let nameRule: String =
        "1 to 64 letters, digits, dots, hyphens or underscores, beginning with a letter or digit"
    private static let passwordName: String = "uplink-password"
    private static let caName: String = "uplink-tls-ca"

    var name: String
    var password: String
    /// In random order, so that stations spread over the nodes.
    var addresses: [String]
    /// Nil if the system's certificate authorities verify headquarters.
    var caCertificate: String?

    /// A name becomes a topic level, a client identifier and a value in the settings.
    static func isValid(name: String) -> Bool {
        (1...64).contains(name.utf8.count) && name.allSatisfy(BridgeConfiguration.isAllowedInName)
            && name.first.map { $0.isLetter || $0.isNumber } == true
    }

    static func read(_ path: String) throws(SetupError) -> StationInvitation {
        let invitation: StationInvitation = try InvitationText.station.decode(InvitationText.text(at: path))
        guard Self.isValid(name: invitation.name), (try? invitation.bridge.validate()) != nil else {
            throw SetupError("the invitation has an invalid name or address; do not trust its source")
        }
        return invitation
    }

    /// A bridge with only the login.
    var bridge: BridgeConfiguration {
        var bridge = BridgeConfiguration(name: UplinkOptions.bridgeName, to: self.addresses, clientID: self.name)
        (bridge.userName, bridge.password) = (self.name, self.password)
        bridge.healthTopic = StationRole.defaultHealthTopic(of: self.name)
        bridge.caPEM = self.caCertificate.map { InMemoryPEM($0) }
        return bridge
    }

    /// The settings that the invitation determines. An empty list removes a setting.
    func settings(in layout: SiteLayout) -> [String: [String]] {
        [
            "uplink-to": self.addresses, "uplink-client-id": [self.name], "uplink-user": [self.name],
            "uplink-password-file": [layout.path(Self.passwordName)], "uplink-prefix": ["\(self.name)/"],
            "uplink-health-topic": [StationRole.defaultHealthTopic(of: self.name)],
            "uplink-tls-ca": self.caCertificate == nil ? [] : [layout.path(Self.caName)],
        ]
    }

    /// The rules of a station that chooses none.
    static let defaultRules: [String: [String]] = ["uplink-out": ["#"], "uplink-in": ["commands/#"]]

    func addFiles(to plan: inout FilePlan) throws(SetupError) {
        try plan.add(plan.layout.path(Self.passwordName), self.password + "\n")
        if let caCertificate { try plan.add(plan.layout.path(Self.caName), caCertificate) }
    }

    /// Logs in at headquarters. That would displace a running uplink, which proves the login anyway.
    func verifyLogin(_ services: SiteServices) async throws {
        let isInstalled: Bool = try SiteLayout.text(services.layout.path(Self.passwordName)) == self.password + "\n"
        let uplink = services.send(BridgeListRequest())?.items.first { $0.name == UplinkOptions.bridgeName }
        if !isInstalled || uplink?.state != .connected, let problem = try await BridgeRunner.loginProblem(self.bridge) {
            throw SetupError("cannot log in at headquarters, so nothing was changed: \(problem.escaped)")
        }
        report("Headquarters accepts the login of station \(self.name).")
    }
}
