import NIOCore
import Testing

@testable import DunlinClusterCore

@Suite("Flushing wills and announcing connections")
struct WillFlushTests {
    @Test("the wait for peers to confirm receipt of a will ends when every peer has responded or is gone")
    func completes() {
        var core = WillFlushCore()
        let first = core.begin(peers: ["b", "c"]).number
        let second = core.begin(peers: ["b", "c"]).number
        let results = [
            core.onFlushed(first, at: "b"), core.onFlushed(second, at: "b"), core.onFlushed(first, at: "c"),
            core.onFlushed(first, at: "c"),
        ]
        let released = core.onPeerAbsent("c")
        #expect(results == [false, false, true, false])
        #expect(released == [second])
    }

    @Test("a node stops waiting for a peer to confirm wills after one timeout, until that peer responds again")
    func overdue() {
        var core = WillFlushCore()
        let missed = core.begin(peers: ["b"]).number
        core.onTimeout(missed)
        let skipped = core.begin(peers: ["b"])
        _ = core.onFlushed(skipped.number, at: "b")
        let awaited = core.begin(peers: ["b"])
        #expect(!skipped.mustWait)
        #expect(awaited.mustWait)
    }

    @Test("a link frame of connection announcements with a wrong count or reserved bits is rejected")
    func malformed() {
        let starts: [[UInt8]] = [[2, 0], [0, 0], [1, 0x10]]
        for start in starts {
            let body = ByteBuffer(bytes: start + [UInt8](repeating: 1, count: 16))
            #expect(throws: LinkError.self) { try LinkFrameDecoder.decode(type: 22, body: body) }
        }
    }

    @Test("a link's hello response keeps its connection serial number through encoding and decoding")
    func resumes() throws {
        let response = LinkHelloResponse(decision: .accepted, version: 4, name: "a", epoch: 1, connectionSerial: 9)
        let frame = LinkFrame.helloResponse(response)
        var decoder = LinkFrameDecoder(frameBytesMax: 100)
        frame.encode(into: &decoder.buffer)
        let decoded = try decoder.next()
        #expect(decoded == frame)
    }
}
