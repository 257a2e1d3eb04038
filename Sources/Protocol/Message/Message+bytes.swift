import NIOCore

#if canImport(FoundationEssentials)
public import FoundationEssentials
#else
public import Foundation
#endif

extension Message {
    /// Creates a message with a copy of `Data`, `[UInt8]` or any other sequence of bytes as its payload.
    public init(_ topic: String, _ bytes: some Sequence<UInt8>, qos: QoS = .atMostOnce, retain: Bool = false) {
        // Overloads for concrete types would make a payload such as `.init(repeating: 0, count: 8)` ambiguous.
        self.init(topic, ByteBuffer(bytes: bytes), qos: qos, retain: retain)
    }

    /// A copy of the payload as an array.
    public var bytes: [UInt8] { self.payload.withUnsafeReadableBytes { [UInt8]($0) } }

    /// A copy of the payload as `Data`.
    public var data: Data { self.payload.withUnsafeReadableBytes { Data($0) } }
}
