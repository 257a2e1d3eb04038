import Dunlin

/// A bridge's `topic PATTERN [DIRECTION [QOS [LOCAL-PREFIX [REMOTE-PREFIX]]]]` line.
struct MosquittoTopic: Hashable {
    struct Invalid: Error {
        var reason: String
    }

    private let pattern: String
    private let direction: BridgeRule.Direction
    private let qos: QoS
    private let localPrefix: String
    private let remotePrefix: String

    init(_ text: String) throws(Invalid) {
        var fields: ArraySlice<String> = try Self.fields(text)[...]
        self.pattern = fields.popFirst() ?? ""
        guard let direction: BridgeRule.Direction = .init(rawValue: fields.popFirst()?.lowercased() ?? "out") else {
            throw Invalid(reason: "the direction must be out, in or both")
        }
        guard let qos: QoS = UInt8(fields.popFirst() ?? "0").flatMap(QoS.init(rawValue:)) else {
            throw Invalid(reason: "the QoS must be 0, 1 or 2")
        }
        self.direction = direction
        self.qos = qos
        self.localPrefix = fields.popFirst() ?? ""
        self.remotePrefix = fields.popFirst() ?? ""
        if let problem: String = self.rule(direction).problem(direction) { throw Invalid(reason: problem) }
    }

    /// Adds rules that map each topic as mosquitto does: by the first matching line that has a prefix.
    static func addRules(for topics: [MosquittoTopic], to bridge: inout BridgeConfiguration) {
        var seen: Set<MosquittoTopic> = []
        let distinct: [MosquittoTopic] = topics.filter { seen.insert($0).inserted }
        // Rules under `both` are matched last, so a two-way rule is split into `out` and `in` wherever the order can
        // affect a topic.
        let orderMatters: Bool = Set(distinct.map { [$0.localPrefix, $0.remotePrefix] }).count > 1
        for topic in distinct.filter(\.hasPrefix) + distinct.filter({ !$0.hasPrefix }) {
            if topic.direction == .both, !(orderMatters && topic.hasPrefix) {
                bridge.both.append(topic.rule(.both))
                continue
            }
            if topic.direction != .incoming { bridge.outgoing.append(topic.rule(.outgoing)) }
            if topic.direction != .outgoing { bridge.incoming.append(topic.rule(.incoming)) }
        }
    }

    private var hasPrefix: Bool { !self.localPrefix.isEmpty || !self.remotePrefix.isEmpty }

    private func rule(_ direction: BridgeRule.Direction) -> BridgeRule {
        let local: String = self.localPrefix + self.pattern
        let remote: String = self.remotePrefix + self.pattern
        let (source, destination): (String, String) = direction == .incoming ? (remote, local) : (local, remote)
        return BridgeRule(source, as: destination == source ? nil : destination, qos: self.qos)
    }

    /// Splits at spaces outside quotes. After the pattern, a field that begins with `#` starts a comment.
    private static func fields(_ text: String) throws(Invalid) -> [String] {
        var fields: [String] = []
        var rest: Substring = text[...]
        while let first: Character = rest.first, first != "#" || fields.isEmpty {
            let isQuoted: Bool = first == "\""
            let field: Substring = isQuoted ? rest.dropFirst().prefix { $0 != "\"" } : rest.prefix { !$0.isWhitespace }
            guard !isQuoted || field.endIndex < rest.endIndex else {
                throw Invalid(reason: "a closing quote is missing")
            }
            fields.append(String(field))
            rest = rest[field.endIndex...].dropFirst().drop(while: \.isWhitespace)
        }
        return fields
    }
}
