import LocalBroker
import NIOCore
import Support

/// Limits failed console logins by client address. The caller supplies the current time.
///
/// There is no limit by user name alone, because anybody could use such a limit to lock an operator out.
struct LoginThrottle: Sendable {
    private struct Key: Hashable, Sendable {
        var origin: AddressOrigin?
        /// Nil for all users at the address.
        var user: SecretHash?
    }

    static let seconds: Int = 60
    private static let keysMax: Int = 4096

    private var failures: [Key: WindowedRateLimit] = [:]

    func allows(_ user: String, from address: SocketAddress?, now: NIODeadline) -> Bool {
        !Self.keys(user, address).contains { self.failures[$0]?.isExhausted(now) == true }
    }

    mutating func onFailure(_ user: String, from address: SocketAddress?, now: NIODeadline) {
        if self.failures.count >= Self.keysMax {
            let spent = self.failures.filter { $0.value.isExhausted(now) }.prefix(Self.keysMax / 2)
            self.failures = Dictionary(uniqueKeysWithValues: spent.map { ($0.key, $0.value) })
        }
        for key in Self.keys(user, address) {
            let fresh = WindowedRateLimit(limit: key.user == nil ? 30 : 10, in: .seconds(Int64(Self.seconds)))
            _ = self.failures[key, default: fresh].take(now)
        }
    }

    private static func keys(_ user: String, _ address: SocketAddress?) -> [Key] {
        let origin: AddressOrigin? = address.flatMap { AddressOrigin($0) }
        return [Key(origin: origin), Key(origin: origin, user: SecretHash(user))]
    }
}
