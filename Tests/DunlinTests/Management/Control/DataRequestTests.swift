import Foundation
import TestSupport
import Testing

@testable import DunlinControl

@Suite("Locating a node's data directory")
struct DataRequestTests {
    @Test("a command refuses the data directory path that a node reports if the path resolves to a different directory")
    func found() async throws {
        try await TemporaryDirectory.with { directory in
            var response = DataRequest.Response(node: "n1", data: directory)
            let found = try response.found()
            #expect(found == directory)
            response.place?[0] += 1
            #expect(throws: ControlFailure.self) { try response.found() }
            let none = DataRequest.Response(node: "n1", data: nil)
            let failure = #expect(throws: ControlFailure.self) { try none.found() }
            #expect(failure?.description.contains("has no data directory") == true)
        }
    }

    @Test("a node reports a relative data directory as an absolute path below its working directory")
    func relative() {
        let response = DataRequest.Response(node: "n1", data: "data")
        #expect(response.directory == "\(FileManager.default.currentDirectoryPath)/data")
    }
}
