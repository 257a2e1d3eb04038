import Protocol
import Support

extension BridgeRule {
    /// The list that a rule belongs to. The raw value is its key in a configuration file.
    package enum Direction: String, Sendable {
        case outgoing = "out"
        case incoming = "in"
        case both
    }

    private static let filterBytesMax: Int = 4096
    private static let exceptionsMax: Int = 100

    /// What is wrong with the rule and how to fix it, or nil if it is valid.
    package func problem(_ direction: Direction) -> String? {
        let destination: String = self.destination ?? self.topics
        guard max(self.topics.utf8.count, destination.utf8.count) <= Self.filterBytesMax else {
            return "the topic filter is too long; use at most \(Self.filterBytesMax) bytes"
        }
        for filter in [self.topics, destination] where !TopicFilter.isValid(filter, shared: false) {
            return Self.invalidFilter(filter)
        }
        guard Self.wildcards(self.topics) == Self.wildcards(destination) else {
            return """
                "\(self.topics.logged)" and "\(destination.logged)" need the same wildcards in the same order, as in \
                {topics: plant/#, as: site7/plant/#}
                """
        }
        // MQTT forbids No Local on shared subscriptions, and the bridge relies on it to prevent loops.
        guard !self.topics.hasPrefix("$share/"), !destination.hasPrefix("$share/") else {
            return "a bridge cannot use shared subscriptions; remove $share and the group name"
        }
        let localRoot: Substring = (direction == .incoming ? destination : self.topics).prefix { $0 != "/" }
        guard localRoot != "$bridge" else { return "local topics under $bridge are reserved; choose other topics" }
        guard localRoot != "$SYS" || direction == .outgoing else {
            return "only the node publishes under $SYS; use an incoming rule such as {topics: $SYS/#, as: remote/sys/#}"
        }
        guard !self.isUrgent || direction != .incoming else {
            return "incoming messages are never batched; remove urgent, or move the rule to out"
        }
        return self.exceptionProblem
    }

    private var exceptionProblem: String? {
        guard self.except.count <= Self.exceptionsMax else {
            return "list at most \(Self.exceptionsMax) filters in except"
        }
        for filter in self.except {
            guard filter.utf8.count <= Self.filterBytesMax, TopicFilter.isValid(filter, shared: false) else {
                return Self.invalidFilter(filter)
            }
            guard RuleFilter(filter).overlaps(RuleFilter(self.topics)) else {
                return """
                    except "\(filter.logged)" matches none of "\(self.topics.logged)"; write the whole filter, as in \
                    {topics: plant/#, except: plant/debug/#}
                    """
            }
        }
        return nil
    }

    private static func wildcards(_ filter: String) -> [UInt8] { filter.utf8.filter(RuleFilter.isWildcard) }

    private static func invalidFilter(_ filter: String) -> String {
        guard !filter.isEmpty else { return "the topic filter is empty; use one such as plant/#" }
        return """
            "\(filter.logged)" is not a valid topic filter; + and # must each fill a whole level, and # must come \
            last, as in plant/+/line1/#
            """
    }
}
