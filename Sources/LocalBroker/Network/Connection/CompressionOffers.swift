package import NIOCore
package import Protocol
import Synchronization

/// A handler that compresses both directions of a connection.
package protocol CompressedStream: AnyObject, ChannelHandler {
    /// Whether received bytes have yet to be passed on.
    var hasInput: Bool { get }
    /// Takes the place of the channel's `autoRead` option.
    func setReading(_ isReading: Bool)
    /// How many written bytes the client cannot decode without the last `count` bytes of the socket.
    func contentBytes(ofLast count: Int) -> Int
}

/// An error of a `CompressedStream` that the client has caused.
package protocol CompressedStreamFailure: Error {}

/// Accepts the offers of bridges to compress their connections. Safe on any thread.
///
/// A bridge offers compression with a user property in CONNECT, and the same property in CONNACK accepts it. Everything
/// after CONNACK is then compressed. The method comes from outside, so that this module does not depend on zstd.
package final class CompressionOffers: Sendable {
    package struct Method: Sendable {
        let property: UserProperty
        /// Returns nil if there is no memory. The parameters are the number of outgoing bytes up to the end of CONNACK,
        /// and whether the connection is reading.
        let makeStream: @Sendable (_ plainBytes: Int, _ isReading: Bool) -> (any CompressedStream)?

        package init(property: UserProperty, makeStream: @escaping @Sendable (Int, Bool) -> (any CompressedStream)?) {
            (self.property, self.makeStream) = (property, makeStream)
        }
    }

    private let state: Mutex<(method: Method?, count: Int)> = Mutex((nil, 0))

    package func accept(_ method: Method) { self.state.withLock { $0.method = method } }

    func isOffered(in properties: [UserProperty]) -> Bool {
        self.state.withLock { $0.method.map { properties.contains($0.property) } ?? false }
    }

    /// Counts a compressed connection, unless there are too many. `leave` must follow.
    func enter(countMax: Int) -> Method? {
        self.state.withLock { state in
            guard state.count < countMax, let method: Method = state.method else { return nil }
            state.count += 1
            return method
        }
    }

    func leave() { self.state.withLock { $0.count -= 1 } }
}

extension Broker {
    package var compressionOffers: CompressionOffers { self.shared.compressionOffers }
}
