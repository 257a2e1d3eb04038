import ArgumentParser
import Dunlin
import DunlinConsole
import DunlinControl
import DunlinHTTPAccess
import Testing

@testable import node

@Suite("Settings for users, the HTTP service, JWKS and the cluster secret")
struct IdentitySettingsTests {
    private static let secret = "hunter2-0123456789"

    private static func settings(_ line: String, environment: [String: String] = [:]) throws -> Settings {
        try Settings(arguments: line.split(separator: " ").map(String.init), environment: environment) { _ in "" }
    }

    private static func settings(yaml: String) throws -> Settings {
        try Settings(arguments: ["--config=node.yaml"], environment: [:]) { _ in yaml }
    }

    @Test(
        "an invalid combination of authentication settings gives one error, which quotes no secret",
        arguments: [
            ("--users --data=off --gossip-port=off", "users needs a data directory"),
            ("--users --data=d --join=a", "users needs authenticated cluster links"),
            ("--users --data=d --unprotected-cluster", "users needs authenticated cluster links"),
            ("--users --data=d --cluster-key-file=k --link-port=off", "users needs cluster links"),
            ("--cluster-secret=hunter2", "cluster-secret must be at least 16 bytes"),
            ("--cluster-secret=hunter2-0123456789 --cluster-key-file=k", "cannot be combined"),
            ("--auth-acl-url=https://localhost/?hunter2", "auth-acl-url needs auth-url"),
            ("--auth-format=emqx", "auth-format needs auth-url"),
            ("--auth-tls-ca=ca", "auth-tls-ca needs auth-url or jwt-key-url"),
            ("--auth-url=ftp://ann:hunter2@localhost/", "auth-url"),
            ("--auth-url=https://localhost --auth-acl-url=https://localhost --auth-format=rabbitmq", "auth-acl-url"),
            ("--auth-url=https://localhost --auth-superuser-url=https://localhost", "auth-superuser-url"),
            ("--jwt-key-url=https://localhost/?hunter2", "jwt-key-url needs jwt-audience"),
            ("--jwt-key-url=http://10.0.0.1/?hunter2 --jwt-audience=a", "jwt-key-url"),
            ("--jwt-key-refresh=5", "jwt-key-refresh needs jwt-key-url"),
        ]
    )
    func conflicts(line: String, expected: String) throws {
        let problems = try Self.settings(line).problems
        #expect(problems.count == 1)
        #expect(problems.joined().firstRange(of: expected) != nil, "\(problems)")
        #expect(problems.joined().firstRange(of: "hunter2") == nil)
    }

    @Test(
        "if any authentication source is configured, anonymous MQTT and console access are denied by default",
        arguments: [
            "--users --data=d --gossip-port=off --console-user=ann --check-retain-source",
            "--users --data=d --cluster-secret=0123456789abcdef",
            "--users --data=d --link-tls-cert=a --link-tls-key=b --link-tls-ca=c",
            "--auth-url=https://localhost",
            "--jwt-key-url=https://localhost --jwt-audience=a --auth-tls-ca=ca",
        ]
    )
    func authentication(line: String) throws {
        let settings = try Self.settings("\(line) --ws-anonymous=nobody")
        #expect(settings.problems == [])
        #expect(settings.options.effectiveDefaults["anonymous"] == "nobody")
        #expect(settings.options.consoleConfiguration?.anonymous == .nobody)
    }

    @Test("secrets reach the node's configuration but are hidden in the table of settings")
    func hidden() throws {
        let settings = try Self.settings(
            yaml: """
                cluster: {secret: \(Self.secret)}
                auth:
                  url: https://ann:hunter2@localhost/login
                  acl-url: https://localhost/acl?key=hunter2
                  superuser-url: https://localhost/root?key=hunter2
                  format: go-auth-json
                  timeout: 2
                  cache: 0
                jwt-key-url: https://localhost/keys?key=hunter2
                jwt-key-refresh: 7
                jwt-audience: mqtt
                """
        )
        #expect(settings.problems == [])
        #expect(settings.table.firstRange(of: "hunter2") == nil)
        #expect(SecretSettings.values(in: settings.options).keys.sorted() == SecretSettings.keys.sorted())
        #expect(settings.options.configuration.clusterSecret == Self.secret)
        #expect(settings.options.brokerConfiguration.access.jwt?.keyRefreshSeconds == 7)
        let service = try #require(settings.options.access.service.configuration)
        #expect(service.url == "https://ann:hunter2@localhost/login")
        #expect(service.aclURL == "https://localhost/acl?key=hunter2")
        #expect(service.superuserURL == "https://localhost/root?key=hunter2")
        #expect(service.format == .goAuthJSON)
        #expect([service.timeoutSeconds, service.cacheSeconds] == [2, 0])
    }

    @Test(
        "the error message for invalid syntax in the settings file does not reveal a secret",
        arguments: [
            "cluster-secret:hunter2\nname: a", "cluster:\n  secret:hunter2", "cluster: {secret:hunter2}",
            "auth-url:https://ann:hunter2@localhost\nname: a", "cluster-secret: [hunter2]",
        ]
    )
    func syntaxErrors(yaml: String) throws {
        let problems = try Self.settings(yaml: yaml).problems
        #expect(!problems.isEmpty)
        #expect(problems.joined().firstRange(of: "hunter2") == nil)
    }

    @Test("a tcp:// URL in DUNLIN_AUTH_URL is refused rather than ignored as a Kubernetes service variable")
    func serviceVariable() throws {
        #expect(try Self.settings("", environment: ["DUNLIN_AUTH_URL": "tcp://localhost:80"]).problems.count == 1)
    }

    @Test("a reload reports that a changed secret requires a restart")
    func reload() throws {
        let old = try Self.settings(yaml: "cluster-secret: \(Self.secret)")
        let new = try Self.settings(yaml: "cluster-secret: \(Self.secret)0")
        let secrets = SecretSettings.values(in: old.options)
        #expect(SettingsChange(old, current: old.items, currentSecrets: secrets).ignoredKeys == [])
        #expect(SettingsChange(new, current: old.items, currentSecrets: secrets).ignoredKeys == ["cluster-secret"])
    }
}
