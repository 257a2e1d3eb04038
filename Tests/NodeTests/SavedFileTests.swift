import DunlinClientCommands
import Foundation
import Gossip
import LocalBroker
import TestSupport
import Testing

@testable import Dunlin
@testable import node

/// Tests the encodings and line ends with which editors save files.
@Suite("Settings and cluster keys in different file encodings")
struct SavedFileTests {
    struct Form: Sendable, CustomTestStringConvertible {
        var testDescription: String
        var bytes: @Sendable (String) -> [UInt8]
    }

    private static func utf16(_ text: String, isLittleEndian: Bool) -> [UInt8] {
        text.utf16.flatMap { unit in
            let pair = [UInt8(unit & 0xFF), UInt8(unit >> 8)]
            return isLittleEndian ? pair : pair.reversed()
        }
    }

    private static func windows(_ text: String) -> String { text.replacing("\n", with: "\r\n") }

    static let forms = [
        Form(testDescription: "as it is") { Array($0.utf8) },
        Form(testDescription: "with a byte order mark and Windows' line ends") {
            Array(("\u{FEFF}" + windows($0)).utf8)
        },
        Form(testDescription: "in UTF-16") { utf16("\u{FEFF}" + windows($0), isLittleEndian: true) },
        Form(testDescription: "in UTF-16, big endian") { utf16("\u{FEFF}" + windows($0), isLittleEndian: false) },
        Form(testDescription: "with a lone carriage return at its end") { Array((windows($0) + "\r").utf8) },
        Form(testDescription: "with blanks and tabs at its line ends") {
            Array($0.replacing("\n", with: " \t\n").utf8)
        },
        Form(testDescription: "without an end of the last line") { Array($0.utf8.dropLast()) },
    ]

    private static func withFile(_ bytes: [UInt8], _ body: (String) throws -> Void) async throws {
        try await TemporaryDirectory.with { directory in
            let path = "\(directory)/file"
            try Data(bytes).write(to: URL(fileURLWithPath: path))
            try body(path)
        }
    }

    @Test("a settings file can be read in UTF-8 or UTF-16, with Unix or Windows line endings", arguments: forms)
    func settings(form: Form) async throws {
        try await Self.withFile(form.bytes("name: first\n# Grüße\nmqtt:\n  port: \"1893\"\ndata: /srv/Büro\n")) {
            path in
            let settings = try Settings(
                arguments: ["--config", path],
                environment: [:],
                readFile: ConfigurationFile.text
            )
            #expect(settings.problems == [])
            #expect(settings.options.cluster.name == "first")
            #expect(settings.options.mqttListener.mqttPort == .number(1893))
            #expect(settings.options.storage.data?.path == "/srv/Büro")
            #expect(settings.sources["data"] == .file(path, line: 5))
        }
    }

    @Test(
        "a plain or JSON cluster key file can be read in UTF-8 or UTF-16, with Unix or Windows line endings",
        arguments: forms
    )
    func keys(form: Form) async throws {
        let keys = [KeyRing.Key.random(), KeyRing.Key.random()]
        let texts = keys.map(\.base64)
        for text in ["\(texts[0])\n# Büro\n\(texts[1])\n", "[\"\(texts[0])\",\n\"\(texts[1])\"]\n"] {
            try await Self.withFile(form.bytes(text)) { path in
                let ring = try ClusterKeyFile(path: path).read()
                #expect(ring.keys == keys)
            }
        }
    }

    @Test("variables from a Windows env file are read despite its byte order mark and line ends")
    func variable() throws {
        let catalogue = try SettingCatalogue.standard.get()
        let layer = EnvironmentSettings.read(["\u{FEFF}DUNLIN_MQTT_PORT": "1893\r", "DUNLIN_NAME": "\r"], catalogue)
        #expect(layer.problems == [])
        #expect(layer.entries.map(\.values) == [["1893"]])
    }
}
