import NIOPosix
import Support
import Synchronization

/// A login with SCRAM-SHA-256.
final class SCRAMLogin: EnhancedLogin {
    private let exchange: Mutex<SCRAMClient>

    init(_ userName: String, _ password: String) {
        var generator = SystemRandomNumberGenerator()
        let nonce = (0..<18).map { _ in UInt8.random(in: .min ... .max, using: &generator) }
        self.exchange = Mutex(SCRAMClient(userName: userName, password: password, nonce: Base64.encode(nonce)))
    }

    var method: String { "SCRAM-SHA-256" }

    func begin() -> [UInt8]? { self.exchange.withLock { $0.firstMessage } }

    func answer(to data: [UInt8]?) async throws -> [UInt8]? {
        // Key derivation takes about a tenth of a second, so it runs on the thread pool.
        try await NIOThreadPool.singleton.runIfActive { try self.exchange.withLock { try $0.respond(to: data ?? []) } }
    }

    func finish(_ data: [UInt8]?) throws {
        guard self.exchange.withLock({ $0.verifies(data ?? []) }) else {
            throw SCRAMClient.Failure("the server's SCRAM signature is invalid")
        }
    }
}
