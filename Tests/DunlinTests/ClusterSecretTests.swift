import Gossip
import Testing

@testable import Dunlin

@Suite("The cluster secret")
struct ClusterSecretTests {
    private static let text = "0123456789abcdef"

    private var configuration: ClusterNodeConfiguration {
        var configuration = ClusterNodeConfiguration()
        configuration.clusterSecret = Self.text
        return configuration
    }

    @Test(
        "the key derived from a cluster secret matches the test vector, with or without a trailing newline",
        arguments: ["", "\r\n"]
    )
    func vector(end: String) {
        #expect(ClusterSecret(Self.text + end).deriveKey().base64 == "Sy94/bm/gKw2WSon8Iymqu6BbBu/PnTr1tpPx2Kxtbw=")
    }

    @Test("a cluster secret must be one line of at least 16 bytes")
    func form() {
        #expect(ClusterSecret.problem(Self.text) == nil)
        #expect(ClusterSecret.problem(String(repeating: "\u{e9}", count: 8)) == nil)
        for text in ["", "0123456789abcde", "0123456789abcde\n", Self.text + "\nmore"] {
            var configuration = ClusterNodeConfiguration()
            configuration.clusterSecret = text
            let error = #expect(throws: ClusterNodeError.self) { try configuration.validate() }
            #expect(!String(describing: error).contains("0123"))
        }
    }

    @Test("a cluster secret enables link authentication, and is refused in combination with a cluster key file")
    func keyFile() throws {
        var configuration = self.configuration
        try configuration.validate()
        #expect(configuration.hasClusterKey && configuration.authenticatesLinks)
        configuration.clusterKeyFile = "cluster.keys"
        #expect(throws: ClusterNodeError.self) { try configuration.validate() }
    }

    @Test("printing a node's configuration does not reveal the cluster secret")
    func hidden() {
        var output = String(reflecting: self.configuration)
        dump(self.configuration, to: &output, maxDepth: 4)
        #expect(!output.contains(Self.text))
    }

    @Test("a node that uses a cluster secret refuses a request to add a cluster key")
    func keyChanges() throws {
        let change = ClusterSecurity(self.configuration).changeKeys(nil)
        #expect(throws: KeyRefusal.self) { try change?(.add(.random())) }
    }
}
