import Foundation
import JWTKit
import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import DunlinAuth
@testable import DunlinFiles
@testable import LocalBroker

private final class JWKSSource: JWTKeySource {
    let identity: String
    private let state = Mutex<(document: String?, fetches: Int)>((nil, 0))

    init(_ document: String?, identity: String = "provider") {
        self.identity = identity
        self.serve(document)
    }

    var fetches: Int { self.state.withLock { $0.fetches } }

    func serve(_ document: String?) { self.state.withLock { $0.document = document } }

    func fetch() async throws(AccessFileError) -> [UInt8] {
        let document = self.state.withLock { state in
            state.fetches += 1
            return state.document
        }
        guard let document else { throw AccessFileError("unreachable") }
        return Array(document.utf8)
    }
}

private struct JWKSSigner {
    let document: String
    let token: [UInt8]

    init(_ kid: String) async throws {
        let key = ES256PrivateKey()
        let parameters = try #require(key.publicKey.parameters)
        let (x, y) = (Self.forURLs(parameters.x), Self.forURLs(parameters.y))
        self.document = #"{"keys":[{"kty":"EC","crv":"P-256","kid":"\#(kid)","x":"\#(x)","y":"\#(y)"}]}"#
        let keys = JWTKeyCollection()
        let identifier = JWKIdentifier(string: kid)
        await keys.add(ecdsa: key, kid: identifier)
        let claims = JWTClaims(["sub": .string("alice"), "aud": .string("mqtt")])
        var header = JWTHeader()
        header.kid = kid
        self.token = Array(try await keys.sign(claims, header: header).utf8)
    }

    private static func forURLs(_ base64: String) -> String {
        base64.replacing("+", with: "-").replacing("/", with: "_").replacing("=", with: "")
    }

    func isAccepted(by remote: RemoteKeys) async -> Bool { await remote.keys?.verify(self.token) != nil }

    func refusal(by verifier: TokenVerifier) async -> ReasonCode? {
        guard case .refused(let code, _) = await verifier.loginResult(self.token, userName: nil, now: 0) else {
            return nil
        }
        return code
    }
}

@Suite("JWT keys from a key source")
struct RemoteKeysTests {
    private func remote(_ source: JWKSSource, in directory: String? = nil) -> RemoteKeys {
        var configuration = BrokerConfiguration.test()
        if let directory { configuration.storage = .directory(directory) }
        return RemoteKeys(source, refreshSeconds: 300, broker: configuration)
    }

    private func verifier(
        _ source: JWKSSource,
        files: [String] = [],
        audience: String? = "mqtt"
    ) throws -> TokenVerifier {
        var configuration = BrokerConfiguration.test()
        configuration.access.jwt = JWTConfiguration()
        configuration.access.jwt?.keySource = source
        configuration.access.jwt?.keyFiles = files
        configuration.access.jwt?.audience = audience
        let verifier = try TokenVerifier(configuration)
        return try #require(verifier)
    }

    @Test("tokens with unknown key IDs trigger at most one fetch of the JWT key set every ten seconds")
    func schedule() {
        var schedule = KeyFetchSchedule(refresh: .seconds(300), waitersMax: 2)
        let start = NIODeadline.uptimeNanoseconds(1)
        let timers = [schedule.onTimer(), schedule.onTimer()]
        #expect(timers == [true, false])
        schedule.onFetchEnded()
        let during = (0..<3).map { _ in schedule.onUnknownKey(now: start) }
        #expect(during == [.fetch, .join, .refuse])
        schedule.onFetchEnded()
        let after = [9_999, 10_000].map { schedule.onUnknownKey(now: start + .milliseconds($0)) }
        #expect(after == [.useCurrentKeys, .fetch])
        #expect(schedule.delay(afterSuccess: true) == .seconds(300))
        #expect(schedule.delay(afterSuccess: false) == .seconds(10))
    }

    @Test("the JWT key set is fetched again and replaced for a token with an unknown key ID, but not for a known ID")
    func rotation() async throws {
        let (old, new) = (try await JWKSSigner("old"), try await JWKSSigner("new"))
        let source = JWKSSource(old.document)
        let remote = self.remote(source)
        #expect(await remote.refresh())
        source.serve(new.document)
        _ = await remote.keys(for: old.token)
        #expect(source.fetches == 1)
        await withTaskGroup(of: Bool.self) { group in
            for _ in 0..<8 { group.addTask { await remote.keys(for: new.token)?.covers(kid: "new") == true } }
            for await isKnown in group { #expect(isKnown) }
        }
        #expect(source.fetches == 2)
        #expect(await new.isAccepted(by: remote))
        #expect(await old.isAccepted(by: remote) == false)
    }

    @Test("an unusable response from the JWT key source leaves the previous key set in memory and on disk")
    func unusable() async throws {
        try await TestFiles.run { files in
            let (signer, other) = (try await JWKSSigner("one"), try await JWKSSigner("two"))
            let source = JWKSSource(signer.document)
            let remote = self.remote(source, in: files.directory)
            #expect(await remote.refresh())
            let symmetric = #"{"keys":[{"kty":"oct","alg":"HS256","k":"\#(String(repeating: "A", count: 64))"}]}"#
            let oversized = other.document + String(repeating: " ", count: JWTKeySet.fileBytesMax)
            let documents: [String?] = [nil, "", "{}", "[]", #"{"keys":[]}"#, "<html>", symmetric, oversized]
            for document in documents {
                source.serve(document)
                #expect(await remote.refresh() == false)
                #expect(await signer.isAccepted(by: remote))
            }
            #expect(await signer.isAccepted(by: self.remote(source, in: files.directory)))
        }
    }

    @Test("a stored JWT key set is ignored if it is corrupt or from another source")
    func stored() async throws {
        try await TestFiles.run { files in
            let source = JWKSSource(try await JWKSSigner("one").document)
            #expect(await self.remote(source, in: files.directory).refresh())
            #expect(self.remote(JWKSSource(nil, identity: "other"), in: files.directory).keys == nil)
            let bytes = try FileContents.read(files.directory + "jwks.cache")
            try files.write("jwks.cache", Array(bytes.dropLast(10)))
            #expect(self.remote(source, in: files.directory).keys == nil)
        }
    }

    @Test("while the JWT key source is unreachable, a token that no local key can verify is refused with Server Busy")
    func decisions() async throws {
        try await TestFiles.run { files in
            let (local, distant) = (try await JWKSSigner("local"), try await JWKSSigner("distant"))
            let source = JWKSSource(nil)
            let down = try self.verifier(source, files: [try files.write("keys", local.document)])
            #expect(await local.refusal(by: down) == nil)
            #expect(source.fetches == 0)
            #expect(await distant.refusal(by: down) == .serverBusy)
            let up = try self.verifier(JWKSSource(distant.document))
            #expect(await distant.refusal(by: up) == nil)
            #expect(await local.refusal(by: up) == .badUserNameOrPassword)
        }
    }

    @Test("configuring a remote JWT key source without an audience is an error")
    func audience() {
        #expect(throws: BrokerError.self) { try self.verifier(JWKSSource(nil), audience: nil) }
    }
}
