/// Limits the number and memory of inbound streams. Each source gets only a share, with or without a cluster key, so
/// that it cannot starve the others.
struct StreamAdmission: Sendable {
    private struct Usage {
        var streams = 0
        var bytes = 0
    }

    static let streamsMax = 64
    static let streamsOfSourceMax = 16
    static let bytesMax = 64 << 20
    /// The memory limit for one source, which exceeds the size of the largest stream.
    static let bytesOfSourceMax = 32 << 20

    private var streams = 0
    private var bytes = 0
    private var sources: [[UInt8]: Usage] = [:]

    /// - Returns: Whether the stream is accepted. Call `close` when an accepted stream ends.
    mutating func open(_ source: NodeAddress) -> Bool {
        let key = Self.key(source)
        guard self.streams < Self.streamsMax, self.sources[key, default: Usage()].streams < Self.streamsOfSourceMax
        else { return false }
        self.streams += 1
        self.sources[key, default: Usage()].streams += 1
        return true
    }

    mutating func close(_ source: NodeAddress) {
        let key = Self.key(source)
        self.streams -= 1
        self.sources[key]?.streams -= 1
        if self.sources[key]?.streams == 0 { self.sources[key] = nil }
    }

    /// Records that an accepted stream holds more or fewer bytes.
    ///
    /// - Returns: Whether all streams together, and those of this source, are within their limits.
    mutating func hold(_ source: NodeAddress, _ change: Int) -> Bool {
        let key = Self.key(source)
        self.bytes += change
        self.sources[key]?.bytes += change
        return self.bytes <= Self.bytesMax && self.sources[key]?.bytes ?? 0 <= Self.bytesOfSourceMax
    }

    /// The key under which a source's usage is counted. A host with a public IPv6 address can use its whole /64
    /// network, so that network counts as one source.
    private static func key(_ source: NodeAddress) -> [UInt8] {
        source.isIPv4 || source.isPrivate ? source.bytes : Array(source.bytes.prefix(8))
    }
}
