import Foundation
import TestSupport
import Testing

@testable import DunlinControl

@Suite("Locating a node's data directory")
struct DataQuestionTests {
    @Test("the data directory is accepted only if the command sees the same directory as the node")
    func found() async throws {
        try await TemporaryDirectory.with { directory in
            var answer = DataQuestion.Answer(node: "n1", data: directory)
            let found = try answer.found()
            #expect(found == directory)
            answer.place?[0] += 1
            #expect(throws: ControlFailure.self) { try answer.found() }
            let none = DataQuestion.Answer(node: "n1", data: nil)
            let failure = #expect(throws: ControlFailure.self) { try none.found() }
            #expect(failure?.description.contains("has no data directory") == true)
        }
    }

    @Test("a relative path is resolved against the node's working directory")
    func relative() {
        let answer = DataQuestion.Answer(node: "n1", data: "data")
        #expect(answer.directory == "\(FileManager.default.currentDirectoryPath)/data")
    }
}
