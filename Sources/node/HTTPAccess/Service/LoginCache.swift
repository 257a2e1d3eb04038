import LocalBroker
import Support
import Synchronization

/// Remembers approved user names and passwords, regardless of the client ID, as mosquitto-go-auth does.
final class LoginCache: Sendable {
    private static let countMax: Int = 100_000

    private let lifetime: Duration
    private let secret: [UInt8] = (0..<32).map { _ in UInt8.random(in: .min ... .max) }
    private let expiries = Mutex<[[UInt8]: ContinuousClock.Instant]>([:])

    init?(seconds: Int) {
        guard seconds > 0 else { return nil }
        self.lifetime = .seconds(seconds)
    }

    /// A keyed digest of the credentials, so that no password stays in memory. NUL separates the two, because a user
    /// name cannot contain it.
    func key(_ request: AuthenticationRequest) -> [UInt8] {
        let prefix = [UInt8]("\(request.userName ?? "")\0".utf8)
        return HMACSHA256.code(of: prefix + (request.password ?? []), key: self.secret)
    }

    func contains(_ key: [UInt8]) -> Bool {
        self.expiries.withLock { $0[key] }.map { .now < $0 } ?? false
    }

    func insert(_ key: [UInt8]) {
        self.expiries.withLock { (expiries: inout [[UInt8]: ContinuousClock.Instant]) -> Void in
            if expiries.count >= Self.countMax { expiries.removeAll() }
            expiries[key] = .now + self.lifetime
        }
    }
}
