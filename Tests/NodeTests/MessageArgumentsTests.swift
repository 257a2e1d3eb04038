import ArgumentParser
import DunlinClient
import Protocol
import Testing

@testable import DunlinClientCommands

@Suite("The arguments of node pub, sub and rr")
struct MessageArgumentsTests {
    private static func pub(_ arguments: String...) throws -> PubCommand {
        try #require(try MessageCommand("pub")?.parse(arguments) as? PubCommand)
    }

    private static func settings(_ arguments: String...) throws -> MQTTClientConfiguration {
        let command = try #require(
            try MessageCommand("pub")?.parse(["-t", "t", "-m", "m"] + arguments) as? PubCommand
        )
        return try command.connection.configuration(standard: .v311)
    }

    @Test("node pub accepts flag values that start with a dash, and reads -h as the host rather than as help")
    func values() throws {
        let command = try Self.pub("-h", "gateway-1", "-t", "-t", "-m", "-5", "-P", "--help", "-u", "-D")
        #expect(command.connection.host == "gateway-1")
        #expect(command.topic == "-t")
        #expect(command.payload.message == "-5")
        #expect(command.connection.password == "--help")
        #expect(command.connection.userName == "-D")
    }

    @Test("the host, port, TLS, socket and URL flags determine the server's address")
    func servers() throws {
        #expect(try Self.settings().servers == ["mqtt://localhost:1883"])
        #expect(try Self.settings("-h", "::1", "-p", "1885").servers == [ServerAddress(.tcp, host: "::1", port: 1885)])
        #expect(try Self.settings("-p", "8883").servers == ["mqtts://localhost:8883"])
        #expect(try Self.settings("--tls-use-os-certs").servers == ["mqtts://localhost:8883"])
        #expect(try Self.settings("--cafile", "a.pem", "-p", "1").servers == ["mqtts://localhost:1"])
        #expect(try Self.settings("--unix", "/run/m").servers == ["unix:/run/m"])
        #expect(try Self.settings("--ws", "-p", "80").servers == ["ws://localhost:80/mqtt"])
        let url = try Self.settings("-L", "mqtts://u:p%@host:99/x")
        #expect(url.servers == ["mqtts://host:99"])
        let command = try Self.pub("-L", "mqtt://host/a/b", "-m", "x")
        #expect(command.connection.topic == "a/b")
    }

    @Test("the property flag -D of node pub takes two or three values, and selects MQTT 5")
    func properties() throws {
        let settings = try Self.settings(
            "-D",
            "connect",
            "user-property",
            "-a",
            "-b",
            "-D",
            "publish",
            "content-type",
            "json",
            "-i",
            "c",
            "--will-topic",
            "w",
            "-D",
            "will",
            "will-delay-interval",
            "5"
        )
        #expect(settings.version == .v5)
        #expect(settings.connectProperties.userProperties == [UserProperty("-a", "-b")])
        #expect(settings.will?.properties.willDelayInterval == 5)
        #expect(try PropertyArguments(["publish", "content-type", "json"]).publish.contentType == "json")
    }

    @Test("node pub uses a persistent session with -c or -x, and otherwise a session that ends with the connection")
    func sessions() throws {
        #expect(try Self.settings().session == .connection)
        #expect(try Self.settings("-c", "-i", "c").session == .persistent(expiry: .seconds(UInt32.max)))
        #expect(try Self.settings("-c", "-i", "c").startsNewSession == false)
        #expect(try Self.settings("-x", "60", "-i", "c").session == .persistent(expiry: .seconds(60)))
        #expect(try Self.settings("-x", "60", "-i", "c").startsNewSession)
        #expect(try Self.settings("-x", "60", "-i", "c").version == .v5)
        #expect(try Self.settings("-V", "mqttv31").clientID.isEmpty == false)
    }

    @Test(
        "node pub refuses invalid arguments with a message that names the problem",
        arguments: [
            (["-m", "x"], "-t"), (["-t", "a"], "-m"), (["-t", "a/+", "-m", "x"], "+ or #"),
            (["-t", "a", "-m", "x", "-n"], "only one"),
            (["-t", "a", "-m", "x", "-c"], "-i"), (["-t", "a", "-m", "x", "-q", "3"], "-q"),
            (["-t", "a", "-m", "x", "-p", "70000"], "65535"),
            (["-t", "a", "-m", "x", "--psk", "12"], "--psk"), (["-t", "a", "-m", "x", "--cert", "a"], "--key"),
            (["-t", "a", "-m", "x", "-D", "publish", "colour", "red"], "content-type"),
            (["-t", "a", "-m", "x", "-D", "publish"], "-D"),
            (["-t", "a", "-m", "x", "-D", "suback", "a", "b"], "suback"),
            (["-t", "a", "-m", "x", "-D", "publish", "message-expiry-interval", "-1"], "4294967295"),
            (["-t", "a", "-m", "x", "-L", "http://a/b"], "-L"), (["-t", "a", "-m", "x", "--colour"], "--colour"),
        ]
    )
    func mistakes(arguments: [String], text: String) {
        let error = #expect(throws: (any Error).self) { try MessageCommand("pub")?.parse(arguments) }
        #expect(error.map { PubCommand.fullMessage(for: $0).contains(text) } == true)
    }
}
