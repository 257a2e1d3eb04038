/// Serf's Lamport clocks, sent as the user state of a push/pull: `messagePushPull` in Serf's serf/messages.go. `events`
/// and `queries` hold the next time to be assigned, and `members` holds the last time seen.
///
/// Exchanging these values keeps the clocks of Dunlin nodes in sync with those of Serf agents, so that agents treat the
/// intents and queries of a restarted node as new.
struct SerfClocks: Equatable, Sendable {
    /// The highest valid Lamport time. Higher times are forged, and would overflow the clock of an agent that accepted
    /// one.
    static let timeMax = UInt64.max / 2

    var members: UInt64 = 0
    var events: UInt64 = 0
    var queries: UInt64 = 0

    init(members: UInt64 = 0, events: UInt64 = 0, queries: UInt64 = 0) {
        self.members = members
        self.events = events
        self.queries = queries
    }

    /// Reads the clocks from a push/pull's user state. They stay 0 if the state cannot be parsed.
    init(userState: [UInt8]) {
        guard userState.first == SerfMessageType.pushPull.rawValue else { return }
        var reader = MessagePackReader(userState, range: 1..<userState.count)
        if let clocks = try? Self(&reader) { self = clocks }
    }

    private init(_ reader: inout MessagePackReader) throws(WireError) {
        let limits = WireLimits.packet
        var remaining = try reader.readMapCount(limit: limits.mapEntries)
        while let key = try reader.nextKey(&remaining) {
            switch key {
            case "EventLTime": self.events = try reader.readUnsigned()
            case "LTime": self.members = try reader.readUnsigned()
            case "QueryLTime": self.queries = try reader.readUnsigned()
            default: try reader.skip(depth: limits.nestingDepth)
            }
        }
    }

    /// A user state that holds only the clocks; empty if all of them are 0.
    var userState: [UInt8] {
        guard self != SerfClocks() else { return [] }
        var writer = MessagePackWriter()
        writer.writeByte(SerfMessageType.pushPull.rawValue)
        writer.writeMap(count: 3)
        writer.write("EventLTime", self.events)
        writer.write("LTime", self.members)
        writer.write("QueryLTime", self.queries)
        return writer.bytes
    }
}
