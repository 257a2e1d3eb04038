/// Splits one direction of a connection into packets, however the bytes are fragmented. It does no I/O.
struct PacketFinder {
    /// The number of bytes kept of each packet, which usually covers its topic and properties.
    static let keptBytes = 4096

    struct Packet {
        /// The start of the packet, at most `keptBytes` long.
        var bytes: [UInt8]
        var size: Int
    }

    /// The number of bytes to skip: the rest of a packet whose start was missed, or that is longer than `keptBytes`.
    private var skipped: Int
    private var head: [UInt8] = []

    /// - Parameter skipped: the number of leading bytes that belong to a packet whose start was missed.
    init(skipping skipped: Int = 0) {
        self.skipped = skipped
    }

    mutating func take(_ bytes: UnsafeRawBufferPointer, _ found: (Packet) -> Void) {
        var rest = bytes[...]
        while !rest.isEmpty {
            if self.skipped > 0 {
                let count = min(self.skipped, rest.count)
                rest = rest.dropFirst(count)
                self.skipped -= count
                continue
            }
            guard let size = Self.size(of: self.head) else {
                self.head.append(rest[rest.startIndex])
                rest = rest.dropFirst()
                // The length is invalid, so the connection is about to be closed.
                if self.head.count > 5 { return self.giveUp() }
                self.finish(found)
                continue
            }
            let count = min(min(size, Self.keptBytes) - self.head.count, rest.count)
            self.head.append(contentsOf: rest.prefix(count))
            rest = rest.dropFirst(count)
            self.finish(found)
        }
    }

    private mutating func finish(_ found: (Packet) -> Void) {
        guard let size = Self.size(of: self.head), self.head.count >= min(size, Self.keptBytes) else { return }
        self.skipped = size - self.head.count
        found(Packet(bytes: self.head, size: size))
        self.head.removeAll(keepingCapacity: true)
    }

    private mutating func giveUp() {
        self.head = []
        self.skipped = .max
    }

    /// The size of the packet that starts with these bytes; nil if its header is incomplete.
    private static func size(of head: [UInt8]) -> Int? {
        var length = 0
        for (index, byte) in head.dropFirst().prefix(4).enumerated() {
            length |= Int(byte & 0x7F) << (7 * index)
            if byte < 0x80 { return 2 + index + length }
        }
        return nil
    }
}
