/// The few connections of a shard whose sockets may buffer much of a shared payload. A value without I/O.
///
/// The kernel copies what a socket takes, so thousands of slow clients must get only small pieces. For a fast client,
/// one large write costs far less CPU time. A connection keeps its grant until another finds its socket drained.
struct SocketGrants {
    private static let countMax: Int = 8

    private var holders: [UInt64] = []
    /// The holder that is examined next. Examining one costs system calls, so a request examines only one.
    private var next: Int = 0

    /// - Parameter isDrained: whether a connection has ended, or has delivered all of its output.
    mutating func request(for connection: UInt64, isDrained: (UInt64) -> Bool) -> Bool {
        guard !self.holders.contains(connection) else { return true }
        guard self.holders.count == Self.countMax else {
            self.holders.append(connection)
            return true
        }
        self.next = (self.next + 1) % Self.countMax
        guard isDrained(self.holders[self.next]) else { return false }
        self.holders[self.next] = connection
        return true
    }
}
