#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A client identifier as a dictionary key, compared by bytes. `String` would treat canonically equivalent Unicode as
/// equal.
struct ClientID: Hashable, Sendable {
    var text: String

    static func == (left: ClientID, right: ClientID) -> Bool {
        left.withBytes { left in
            right.withBytes { right in
                guard left.count == right.count else { return false }
                guard let start = left.baseAddress, let other = right.baseAddress else { return true }
                return memcmp(start, other, left.count) == 0
            }
        }
    }

    func hash(into hasher: inout Hasher) {
        self.withBytes { hasher.combine(bytes: $0) }
    }

    func withBytes<Result>(_ body: (UnsafeRawBufferPointer) -> Result) -> Result {
        let result = self.text.utf8.withContiguousStorageIfAvailable { body(UnsafeRawBufferPointer($0)) }
        return result ?? Array(self.text.utf8).withUnsafeBytes(body)
    }
}

extension AcceptedConnection {
    init(_ clientID: ClientID, epoch: UInt64 = 0) {
        self.init(client: clientID.withBytes { StableHash.hash($0) }, epoch: epoch)
    }
}
