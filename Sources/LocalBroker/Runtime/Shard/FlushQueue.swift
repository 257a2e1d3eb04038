import NIOCore

/// The connections and peer outlets that a tick has written to, in the order in which they are flushed.
///
/// Owned by the shard's event loop. A flush can close its connection and publish a will, which adds further connections
/// to the lists. A flush therefore never runs during a change to a list, and the lists need no exclusivity checks.
final class FlushQueue {
    /// How many connections the end of a tick flushes at once.
    private static let flushesMax: Int = 128
    private static let overdueMax: Int = 16

    @exclusivity(unchecked) private var dirty: [Connection] = []
    /// Connections that are flushed in turns, after all others.
    @exclusivity(unchecked) private var late = CircularBuffer<Connection>(initialCapacity: 1)
    @exclusivity(unchecked) private var overdue: [Connection] = []
    @exclusivity(unchecked) private var outlets: [PeerOutlet] = []

    var hasLate: Bool { !self.late.isEmpty }

    func add(_ connection: Connection) {
        connection.isDirty = true
        self.dirty.append(connection)
    }

    /// Adds a connection that is in the middle of a large message, and must not keep the loop from its sockets.
    func addLate(_ connection: Connection) {
        connection.isDirty = true
        self.late.append(connection)
    }

    func add(_ outlet: PeerOutlet) {
        outlet.isDirty = true
        self.outlets.append(outlet)
    }

    /// Schedules a connection with a large send buffer to be flushed right after the current publish.
    ///
    /// - Parameter mayWait: the buffer takes little memory, so the connection keeps its usual turn if many are overdue.
    func addOverdue(_ connection: Connection, mayWait: Bool) {
        if !mayWait || self.overdue.count < Self.overdueMax { self.overdue.append(connection) }
    }

    /// Runs `deliver`, and flushes the connections that it touches after all others.
    func writeLater(_ deliver: () -> Void) {
        let dirty: [Connection] = exchange(&self.dirty, with: [])
        deliver()
        self.late.append(contentsOf: self.dirty)
        self.dirty = dirty
    }

    func flushOutlets() {
        guard !self.outlets.isEmpty else { return }
        for outlet in self.outlets {
            outlet.isDirty = false
            outlet.onPending?()
        }
        self.outlets.removeAll(keepingCapacity: true)
    }

    /// Flushes the connections that were passed to `addOverdue`. Must not be called during a publish.
    @inline(__always)
    func flushOverdue() {
        if !self.overdue.isEmpty { Self.flush(exchange(&self.overdue, with: [])) }
    }

    @inline(never)
    private static func flush(_ connections: [Connection]) {
        for connection in connections { connection.flush() }
    }

    /// Flushes up to `flushesMax` of this tick's connections, and leaves the others for later turns. The limit lets the
    /// loop read its sockets in between: a write takes ten microseconds, and a message may have 100,000 receivers.
    func flushDirty() {
        guard !self.dirty.isEmpty else { return }
        // Connections that are added meanwhile wait for the next tick.
        var dirty: [Connection] = exchange(&self.dirty, with: [])
        for index in 0..<min(dirty.count, Self.flushesMax) { dirty[index].flushAtEndOfTick() }
        if dirty.count > Self.flushesMax { self.late.append(contentsOf: dirty.dropFirst(Self.flushesMax)) }
        if self.dirty.isEmpty {
            dirty.removeAll(keepingCapacity: true)
            self.dirty = dirty
        }
    }

    /// Flushes late connections in the order of their messages, until `end`.
    func flushLate(until end: NIODeadline, on eventLoop: any EventLoop) {
        var count: Int = 0
        while let connection: Connection = self.late.popFirst() {
            connection.flushAtEndOfTick()
            count += 1
            if count % 4 == 0, eventLoop.now >= end { return }
        }
    }
}

@available(*, unavailable)
extension FlushQueue: Sendable {}
