import Foundation
import LocalBroker
import NIOCore
import Protocol
import Testing

@testable import DunlinControl

@Suite("node clients")
struct ClientsTests {
    private static func connected(_ id: String, _ address: String) throws -> ClientStatus {
        ClientStatus(
            id: id,
            userName: "anna",
            connected: .init(
                address: try SocketAddress(ipAddress: address, port: 4711),
                listener: "wss",
                version: .v31
            ),
            since: 1_764_266_400_123,
            queuedMessages: 2
        )
    }

    @Test("a client's JSON has every field, with null for missing values")
    func json() throws {
        let offline = ClientStatus(id: "b", userName: nil, connected: nil, since: 1_764_266_400_999, queuedMessages: 0)
        let items = [try Self.connected("a", "10.0.0.7"), offline].map { ClientsRequest.Item($0) }
        let object = try JSONSerialization.jsonObject(with: JSONEncoder().encode(items))
        let fields = try #require(object as? [[String: Any]])
        #expect(fields.allSatisfy { $0.count == 10 })
        #expect(fields[0]["user"] as? String == "anna")
        #expect(fields[0]["address"] as? String == "10.0.0.7:4711")
        #expect(fields[0]["version"] as? String == "3.1")
        #expect(fields[0]["connected_since"] as? String == "2025-11-27T18:00:00Z")
        #expect(fields[0]["disconnected_since"] is NSNull)
        #expect(fields[1]["state"] as? String == "disconnected")
        #expect(fields[1]["disconnected_since"] as? String == "2025-11-27T18:00:00Z")
        for field in ["user", "address", "listener", "version", "connected_since", "keep_alive_seconds"] {
            #expect(fields[1][field] is NSNull, "\(field)")
        }
        #expect(try JSONDecoder().decode([ClientsRequest.Item].self, from: JSONEncoder().encode(items)) == items)
    }

    @Test(
        "the client list prints a client's address with its port, and an IPv4-mapped IPv6 address as IPv4",
        arguments: [("::ffff:10.0.0.7", "10.0.0.7:4711"), ("fd00::7", "[fd00::7]:4711"), ("::1", "[::1]:4711")]
    )
    func address(host: String, text: String) throws {
        #expect(ClientsRequest.Item(try Self.connected("a", host)).address == text)
    }

    @Test("a client list cursor is safe in shells and URLs, and decodes to the client ID that it was made from")
    func cursor() {
        for id in ["", "a", "-x", "sensor/1 ?&=", "é\u{1b}[2J\u{7f}", String(repeating: "ÿ", count: 32_767)] {
            let cursor = ClientsRequest.cursor(behind: id)
            #expect(cursor.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "-_".contains($0)) })
            #expect(!cursor.hasPrefix("-"))
            #expect(ClientsRequest.identifier(ofCursor: cursor) == id)
            #expect(cursor.utf8.count < ControlMessage.requestBytesMax / 4 * 3)
        }
        for wrong in ["?", "a", "_w", "a b"] { #expect(ClientsRequest.identifier(ofCursor: wrong) == nil, "\(wrong)") }
    }

    @Test("the node clients command escapes control characters in client IDs and truncates long IDs in its table")
    func table() throws {
        let ids = ["a\u{1b}[2J", String(repeating: "x", count: 1000)]
        let response = ClientsRequest.Response(
            items: try ids.map { ClientsRequest.Item(try Self.connected($0, "10.0.0.7")) }
        )
        let lines = response.table.split(separator: "\n")
        #expect(lines.count == 3)
        #expect(lines[1].hasPrefix(#"a\u{1b}[2J  "#))
        #expect(lines[1].contains("anna  10.0.0.7:4711  wss       3.1      connected  2025-11-27T18:00:00Z  2  "))
        #expect(lines[2].count < 250)
    }
}
