import NIOCore

/// Keeps this node's migration markers behind the messages that a `MergeWait` delays. A session that leaves the
/// returning member would otherwise receive newer messages first.
struct HeldMarkers {
    /// The longest that a marker is held. It is well below the time for which the source waits for markers.
    static let timeMax: TimeAmount = .seconds(2)

    private struct Marker {
        let lane: OutboxLane
        let mayBeForMerge: Bool
        let deadline: NIODeadline
        let send: () -> Void
    }

    private var markers: [Marker] = []

    var isEmpty: Bool { self.markers.isEmpty }

    mutating func add(behind lane: OutboxLane, mayBeForMerge: Bool, now: NIODeadline, send: @escaping () -> Void) {
        self.markers.append(Marker(lane: lane, mayBeForMerge: mayBeForMerge, deadline: now + Self.timeMax, send: send))
    }

    /// Removes the markers that need not wait any longer, and returns the closures that send them.
    ///
    /// - Parameter isMerging: whether a merge is running. The delayed messages wait for merges, so a marker that a
    ///   merge may need is released.
    mutating func takeDue(isMerging: Bool, now: NIODeadline) -> [() -> Void] {
        let isDue: (Marker) -> Bool = { !$0.lane.isCatchingUp || now >= $0.deadline || isMerging && $0.mayBeForMerge }
        defer { self.markers.removeAll(where: isDue) }
        return self.markers.filter(isDue).map(\.send)
    }
}
