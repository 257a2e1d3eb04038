import Testing

@testable import DunlinClient

@Suite("Addresses of servers")
struct ServerAddressTests {
    @Test(
        "a server address is parsed from its usual spellings, with default scheme, port and path",
        arguments: [
            ("gateway-1", "mqtt://gateway-1:1883"),
            ("gateway-1:1884", "mqtt://gateway-1:1884"),
            ("MQTTS://gateway-1", "mqtts://gateway-1:8883"),
            ("mqtt://[fd00::1]:1883/", "mqtt://[fd00::1]:1883"),
            ("fd00::1", "mqtt://[fd00::1]:1883"),
            ("ws://gateway-1", "ws://gateway-1:80/mqtt"),
            ("wss://gateway-1:9001/broker", "wss://gateway-1:9001/broker"),
            ("unix:/run/mqtt.sock", "unix:/run/mqtt.sock"),
            ("unix:///run/mqtt.sock", "unix:/run/mqtt.sock"),
        ]
    )
    func valid(text: String, expected: String) throws {
        #expect(try ServerAddress(text).description == expected)
    }

    @Test(
        "an invalid server address is refused as a configuration error",
        arguments: ["", "http://a", "a:0", "a:b:c", "mqtt://a/b", "unix:run", "a b"]
    )
    func invalid(text: String) {
        let error = #expect(throws: MQTTError.self) { try ServerAddress(text) }
        #expect(error?.code == .invalidConfiguration)
    }
}
