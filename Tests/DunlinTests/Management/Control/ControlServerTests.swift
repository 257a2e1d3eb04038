import Dunlin
import Foundation
import NIOCore
import NIOEmbedded
import NIOPosix
import Support
import TestSupport
import Testing

@testable import DunlinControl
@testable import DunlinFiles

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A request whose response is the request itself.
private struct Echo: ControlRequest {
    static let command = "echo"
    typealias Response = Echo

    var text = ""
}

@Suite("The control socket")
struct ControlServerTests {
    private static var router: ControlRouter {
        var router = ControlRouter(release: "9.9")
        router.add(Echo.self) { request in
            guard request.text != "fail" else { throw ControlFailure("it did not please") }
            return request
        }
        return router
    }

    /// Runs a test with a server in a folder of its own.
    private static func withServer(
        _ name: String = "127.0.0.1:7946",
        _ body: (ControlServer, String) async throws -> Void
    ) async throws {
        try await TemporaryDirectory.with { directory in
            let folder = ControlDirectory(path: "\(directory)/c")
            // An idle connection must keep its slot for as long as the test needs, however slow the machine is.
            let server = try await ControlServer.start(
                at: .folder(folder),
                name: name,
                router: Self.router,
                times: .init(request: .hours(1), all: .hours(1))
            )
            do {
                try await body(server, folder.path)
            } catch {
                await server.stop()
                throw error
            }
            await server.stop()
            #expect(try TemporaryDirectory.names(folder.path) == [])
        }
    }

    /// Runs blocking code on the thread pool, because the server needs the cooperative threads to respond.
    private static func blocking<Value: Sendable>(
        _ body: @escaping @Sendable () throws -> Value
    ) async throws -> Value {
        try await NIOThreadPool.singleton.runIfActive(body)
    }

    private static func send(_ text: String, _ path: String) async throws -> String {
        try await Self.blocking { try ControlClient(path: path).send(Echo(text: text), within: .seconds(60)).text }
    }

    /// Writes raw bytes and reads one line of response.
    private static func raw(_ text: String, to path: String) async throws -> String? {
        try await Self.blocking {
            let socket = try LocalSocket(connectingTo: path, within: .seconds(60))
            try socket.write(Array(text.utf8))
            return try socket.readLine(bytesMax: 1_000_000).map { String(decoding: $0, as: UTF8.self) }
        }
    }

    @Test("the control socket returns a request's response, or the handler's error message if the request fails")
    func response() async throws {
        try await Self.withServer { server, _ in
            let response = try await Self.send("hello\nworld", server.path)
            #expect(response == "hello\nworld")
            let failure = await #expect(throws: ControlFailure.self) { try await Self.send("fail", server.path) }
            #expect(failure?.description == "it did not please")
        }
    }

    @Test("only the owner can access the control socket and its folder, and the folder has no other files")
    func modes() async throws {
        try await Self.withServer { server, folder in
            var status = stat()
            #expect(stat(server.path, &status) == 0)
            #expect(status.st_mode & 0o777 == 0o600)
            #expect(stat(folder, &status) == 0)
            #expect(status.st_mode & 0o777 == 0o700)
            let names = try TemporaryDirectory.names(folder)
            #expect(names == ["127.0.0.1:7946.sock"])
        }
    }

    @Test(
        "an invalid request on the control socket gets an error that gives the reason",
        arguments: [
            ("hello\n", "one line of JSON"), ("{}\n", "one line of JSON"), ("\n", "one line of JSON"),
            (#"{"version":2,"command":"echo","body":{}}"# + "\n", "uses control protocol version 1"),
            (
                #"{"version":1,"command":"dance\u001b","body":{}}"# + "\n",
                #"does not support the command 'dance\\u{1b}'"#
            ),
            (#"{"version":1,"command":"echo","body":{"text":7}}"# + "\n", "fields in the 'echo' request"),
            (String(repeating: "[", count: 10_000) + "\n", "one line of JSON"),
        ]
    )
    func nonsense(text: String, reason: String) async throws {
        try await Self.withServer { server, _ in
            let response = try #require(try await Self.raw(text, to: server.path))
            #expect(response.contains(#""error":"#) && response.contains(reason), "\(response)")
        }
    }

    @Test("the control socket closes a connection whose request is too large, and serves the next one")
    func endless() async throws {
        try await Self.withServer { server, _ in
            signal(SIGPIPE, SIG_IGN)
            let endless = String(repeating: " ", count: ControlMessage.requestBytesMax + 1)
            // The server may close before everything is written, which throws, or afterwards, which returns nil.
            let response = try? await Self.raw(endless, to: server.path)
            #expect(response == nil)
            let next = try await Self.send("next", server.path)
            #expect(next == "next")
        }
    }

    @Test(
        "the control socket refuses new connections at its connection limit, and accepts them again once others close"
    )
    func askers() async throws {
        try await Self.withServer { server, _ in
            var silent: [LocalSocket] = []
            for _ in 0..<ControlAdmission.connectionsMax {
                silent.append(try LocalSocket(connectingTo: server.path, within: .seconds(60)))
            }
            await #expect(throws: ControlFailure.self) { try await Self.send("one more", server.path) }
            silent.removeAll()
            try await eventually("a place is free again") { (try? await Self.send("again", server.path)) == "again" }
        }
    }

    @Test(
        "the control socket closes a connection after a timeout if its request is missing or incomplete",
        arguments: ["", #"{"version":1"#]
    )
    func silence(text: String) throws {
        var ends = 0
        let connection = ControlConnection(handler: { $0 }, onEnd: { ends += 1 })
        let channel = EmbeddedChannel(handler: connection)
        try channel.connect(to: SocketAddress(unixDomainSocketPath: "/c")).wait()
        try channel.writeInbound(ByteBuffer(string: text))
        channel.embeddedEventLoop.advanceTime(by: ControlAdmission.Times().request - .milliseconds(1))
        #expect(channel.isActive && ends == 0)
        channel.embeddedEventLoop.advanceTime(by: .milliseconds(1))
        #expect(!channel.isActive && ends == 1)
    }

    @Test("at startup, stale control sockets are removed, and a socket that is still in use is left alone")
    func stale() async throws {
        try await TemporaryDirectory.with { directory in
            let folder = ControlDirectory(path: directory)
            for name in ["a", "b"] { try Self.leaveBehind(folder.socket(name)) }
            let first = try await ControlServer.start(at: .folder(folder), name: "a", router: Self.router)
            #expect(first.path == folder.socket("a"))
            #expect(folder.sockets == [first.path])
            let second = try await ControlServer.start(at: .folder(folder), name: "a", router: Self.router)
            #expect(second.path == folder.socket("a-\(getpid())"))
            for server in [first, second] {
                #expect(try await Self.send("yes", server.path) == "yes")
                await server.stop()
            }
        }
    }

    @Test("a regular file at the control socket's path is never replaced")
    func file() async throws {
        try await TemporaryDirectory.with { directory in
            let folder = ControlDirectory(path: directory)
            let path = folder.socket("a")
            try AtomicFile.replace(path, with: "mine")
            let failure = await #expect(throws: ControlFailure.self) {
                try await ControlServer.start(at: .path(path), name: "", router: Self.router)
            }
            #expect(failure?.description.contains("not a socket") == true)
            let server = try await ControlServer.start(at: .folder(folder), name: "a", router: Self.router)
            #expect(server.path == folder.socket("a-\(getpid())"))
            await server.stop()
            #expect(try TextFile.read(path, bytesMax: 10) == "mine")
        }
    }

    /// Creates a stale socket, like the one that a killed process leaves.
    private static func leaveBehind(_ path: String) throws {
        let address = try SocketAddress(unixDomainSocketPath: path)
        #if canImport(Glibc)
        let descriptor = socket(AF_UNIX, Int32(SOCK_STREAM.rawValue), 0)
        #else
        let descriptor = socket(AF_UNIX, SOCK_STREAM, 0)
        #endif
        #expect(address.withSockAddr { bind(descriptor, $0, socklen_t($1)) } == 0)
        close(descriptor)
        #expect(LocalSocket.occupant(of: path) == .dead)
    }

    @Test("a configured control socket path is refused if it is in use, is too long, or lies in a missing folder")
    func path() async throws {
        try await TemporaryDirectory.with { directory in
            let path = "\(directory)/n1.sock"
            try Self.leaveBehind(path)
            let first = try await ControlServer.start(at: .path(path), name: "", router: Self.router)
            let failure = await #expect(throws: ControlFailure.self) {
                try await ControlServer.start(at: .path(path), name: "", router: Self.router)
            }
            #expect(failure?.description.contains("another process") == true)
            await first.stop()
            let long = "\(directory)/" + String(repeating: "x", count: 100 - directory.utf8.count)
            try ControlDirectory(path: long).prepare(userID: geteuid())
            let refusal = await #expect(throws: ControlFailure.self) {
                try await ControlServer.start(at: .path("\(long)/n"), name: "", router: Self.router)
            }
            #expect(refusal?.description.contains("too long") == true)
            await #expect(throws: ControlFailure.self) {
                try await ControlServer.start(at: .path("\(directory)/no/n1.sock"), name: "", router: Self.router)
            }
        }
    }
}

@Suite("The folder of control sockets")
struct ControlDirectoryTests {
    @Test("control sockets are looked for in /run/dunlin, the user's runtime folder, and a per-user folder in /tmp")
    func standard() {
        let paths = { (environment: [String: String], user: UInt32) in
            ControlDirectory.standard(environment: environment, userID: user).map(\.path)
        }
        #expect(paths([:], 7) == ["/run/dunlin", "/run/user/7/dunlin", "/tmp/dunlin-7"])
        #expect(
            paths(["XDG_RUNTIME_DIR": "/run/user/7"], 7) == ["/run/dunlin", "/run/user/7/dunlin", "/tmp/dunlin-7"]
        )
        #expect(
            paths(["XDG_RUNTIME_DIR": "/x"], 0) == ["/run/dunlin", "/x/dunlin", "/run/user/0/dunlin", "/tmp/dunlin-0"]
        )
        #expect(!paths(["XDG_RUNTIME_DIR": "relative"], 7).contains("relative/dunlin"))
    }

    @Test("a control socket folder is not trusted if others can write to it, another user owns it, or it is a symlink")
    func closed() async throws {
        try await TemporaryDirectory.with { directory in
            let folder = ControlDirectory(path: "\(directory)/open")
            let user = geteuid()
            try folder.prepare(userID: user)
            #expect(folder.isTrusted(by: user))
            #expect(throws: ControlFailure.self) { try folder.prepare(userID: user + 1) }
            #expect(folder.isTrusted(by: user + 1) == (user == 0))
            #expect(chmod(folder.path, 0o770) == 0)
            #expect(throws: ControlFailure.self) { try folder.prepare(userID: user) }
            #expect(!folder.isTrusted(by: user))
            #expect(symlink(directory, "\(directory)/link") == 0)
            let link = ControlDirectory(path: "\(directory)/link")
            #expect(throws: ControlFailure.self) { try link.prepare(userID: user) }
            #expect(!link.isTrusted(by: user))
            #expect(throws: ControlFailure.self) {
                try ControlDirectory(path: "\(directory)/no/c").prepare(userID: user)
            }
        }
    }

    @Test("a running node counts as a new node's predecessor if both have the same data directory or configured name")
    func predecessor() {
        var node = IdentityRequest.Response(name: "host", release: "1", addresses: [:], data: "/a")
        #expect(node.precedes(name: "other", isNameGiven: true, data: "/a"))
        #expect(node.precedes(name: "host", isNameGiven: true, data: "/b"))
        #expect(!node.precedes(name: "other", isNameGiven: true, data: nil))
        // These are two nodes on one host, and neither was given a name.
        #expect(!node.precedes(name: "host", isNameGiven: false, data: "/b"))
        #expect(!node.precedes(name: "host", isNameGiven: false, data: nil))
        node.data = nil
        #expect(node.precedes(name: "host", isNameGiven: false, data: nil))
        // The previous release does not report its data directory.
        #expect(node.precedes(name: "host", isNameGiven: false, data: "/b"))
        #expect(!node.precedes(name: "other", isNameGiven: false, data: nil))
    }
}

@Suite("The table of members")
struct MembersTableTests {
    @Test("the table of cluster members escapes control characters in node names and tags")
    func escape() {
        let member = MembersRequest.Entry(
            name: "n2\u{1b}[2J",
            address: "10.0.0.2:7946",
            state: "suspect",
            incarnation: 7,
            roundTripMilliseconds: 0.25,
            tags: ["role": "a\nb", "link": "7947"]
        )
        let response = MembersRequest.Response(node: "n1", healthScore: 2, members: [member])
        let lines = response.table.split(separator: "\n", omittingEmptySubsequences: false).map(String.init)
        #expect(lines[0].split(separator: " ").first == "name")
        #expect(lines[1].hasPrefix(#"n2\u{1b}[2J  10.0.0.2:7946  suspect  7"#))
        #expect(lines[1].hasSuffix(#"0.25 ms     link=7947,role=a\u{a}b"#))
        #expect(lines.last == "" && lines.count == 5)
        #expect(lines[3].contains("health score is 2"))
    }

    @Test("JSON output escapes terminal control characters, and still decodes to the same values")
    func json() throws {
        let tags = ["role": "a\nb\u{9b}2J\u{7f}\u{202e}\u{e0001}é"]
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.prettyPrinted]
        let text = String(decoding: try encoder.encode(tags), as: UTF8.self).escapedJSON
        #expect(text.hasSuffix(#": "a\nb\u009b2J\u007f\u202e\udb40\udc01é""# + "\n}"))
        #expect(try JSONDecoder().decode([String: String].self, from: Data(text.utf8)) == tags)
    }
}
