import Cluster
import NIOCore
import Testing

@testable import DunlinControl

@Suite("Results of control requests to peers")
struct PeerResultTests {
    private func result(of node: String, _ line: [UInt8]) -> PeerResult<BacklogRequest> {
        PeerResult(PeerResponse(name: node, outcome: .response(ByteBuffer(bytes: line))))
    }

    @Test("the results of a request to all peers list the responses, and give a reason for each peer that failed")
    func reasons() async {
        var router = ControlRouter(release: "test")
        let unsupported = await router.respond(BacklogRequest(name: "known").encodedLine())
        router.add(BacklogRequest.self) { request in
            guard request.name == "known" else { throw ControlFailure("no such member") }
            return BacklogRequest.Response(messages: 7)
        }
        let results: [PeerResult<BacklogRequest>] = [
            self.result(of: "a", await router.respond(BacklogRequest(name: "known").encodedLine())),
            self.result(of: "b", await router.respond(BacklogRequest(name: "other").encodedLine())),
            self.result(of: "c", unsupported),
            self.result(of: "d", Array("{".utf8)),
            PeerResult(PeerResponse(name: "e", outcome: .unresponsive)),
            PeerResult(PeerResponse(name: "f", outcome: .unlinked)),
        ]
        let (responses, missing) = PeerResult.split(results)
        #expect(responses.map(\.node) == ["a"])
        #expect(responses.map(\.body.messages) == [7])
        #expect(missing.map(\.name) == ["b", "c", "d", "e", "f"])
        #expect(missing.map(\.reason) == [.failed, .old, .failed, .unresponsive, .unlinked])
        #expect(results[1].error == "no such member")
        #expect(results[3].error == nil)
    }
}
