import Testing

@testable import node

@Suite("Settings from environment variables")
struct EnvironmentSettingsTests {
    private static func read(_ environment: [String: String]) throws -> SettingLayer {
        EnvironmentSettings.read(environment, try SettingCatalogue.standard.get())
    }

    @Test("empty environment variables and those without the DUNLIN_ prefix are ignored")
    func ignored() throws {
        let environment = ["PATH": "/bin", "MQTT_PORT": "1", "DUNLIN_MQTT_PORT": "", "DUNLIN_NO_SUCH": ""]
        #expect(try Self.read(environment) == SettingLayer())
    }

    @Test("an unknown DUNLIN_ environment variable is refused, with a suggestion if a setting is similar")
    func unknown() throws {
        let layer = try Self.read(["DUNLIN_MQTT_PROT": "1"])
        #expect(layer.entries == [])
        #expect(layer.problems == ["DUNLIN_MQTT_PROT: unknown setting; did you mean DUNLIN_MQTT_PORT?"])
        #expect(
            try Self.read(["DUNLIN_COMPLETELY_DIFFERENT_THING": "1"]).problems.first?.hasSuffix("unset this variable")
                == true
        )
    }

    @Test("an invalid value in an environment variable is reported with the variable's name and the expected values")
    func wrongValue() throws {
        let layer = try Self.read(["DUNLIN_MAX_INFLIGHT": "0"])
        let problem = try #require(layer.problems.first)
        #expect(problem == "DUNLIN_MAX_INFLIGHT: '0' is not valid; expected a number from 1 to 65535, such as 10")
    }

    @Test("the variables that Kubernetes sets for services named dunlin and dunlin-mqtt are ignored")
    func serviceLinks() throws {
        let environment = [
            "DUNLIN_SERVICE_HOST": "10.0.0.1",
            "DUNLIN_SERVICE_PORT": "1883",
            "DUNLIN_SERVICE_PORT_MQTT": "1883",
            "DUNLIN_PORT": "tcp://10.0.0.1:1883",
            "DUNLIN_PORT_1883_TCP": "tcp://10.0.0.1:1883",
            "DUNLIN_PORT_1883_TCP_PROTO": "tcp",
            "DUNLIN_PORT_1883_TCP_PORT": "1883",
            "DUNLIN_PORT_1883_TCP_ADDR": "10.0.0.1",
            "DUNLIN_MQTT_PORT": "tcp://10.0.0.1:1883",
            "DUNLIN_MQTT_PORT_1883_TCP_ADDR": "10.0.0.1",
        ]
        #expect(try Self.read(environment) == SettingLayer())
    }
}
