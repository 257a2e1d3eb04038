import Dunlin
import Protocol

/// The topic filter of a dynamic security rule, compared by bytes.
struct ImportedFilter: Hashable {
    typealias Level = [UInt8]

    private static let plus: Level = [UInt8(ascii: "+")]
    private static let hash: Level = [UInt8(ascii: "#")]
    private static let placeholders: [Level] = [Array("%c".utf8), Array("%u".utf8)]

    private var levels: [Level]

    init(_ text: String) {
        self.levels = text.utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false).map { Array($0) }
    }

    private init(levels: [Level]) {
        self.levels = levels
    }

    var text: String { String(decoding: self.bytes, as: UTF8.self) }
    var isValid: Bool { !self.bytes.contains(0) && TopicPattern.isValid(self.bytes) }
    var hasWildcard: Bool { self.levels.contains(where: Self.isWildcard) }
    var startsWithWildcard: Bool { Self.isWildcard(self.levels[0]) }

    /// The first level if it starts with `$`, which wildcards do not match.
    var reservedRoot: Level? { self.levels[0].first == UInt8(ascii: "$") ? self.levels[0] : nil }

    private var bytes: [UInt8] { Array(self.levels.joined(separator: [UInt8(ascii: "/")])) }

    /// Whether Dunlin would substitute a `%c` or `%u` that mosquitto treats as text.
    ///
    /// - Parameter substitutesNames: mosquitto substitutes the placeholders that make up a whole level.
    func hasLiteralPlaceholder(substitutesNames: Bool) -> Bool {
        self.levels.contains { Self.hasLiteralPlaceholder($0, substitutesNames: substitutesNames) }
    }

    /// A valid filter that matches at least the topics that this one denies in mosquitto.
    func broadened(substitutesNames: Bool) -> ImportedFilter {
        let isShared: Bool = self.bytes.starts(with: "$share/".utf8)
        var levels: [Level] = []
        for level in self.levels.dropFirst(isShared ? 2 : 0) {
            let isText: Bool = Self.hasLiteralPlaceholder(level, substitutesNames: substitutesNames)
            let isMalformed: Bool = level.contains { $0 == UInt8(ascii: "+") || $0 == 0 }
            levels.append(level.contains(UInt8(ascii: "#")) ? Self.hash : isText || isMalformed ? Self.plus : level)
            if levels.last == Self.hash { break }
        }
        let result: ImportedFilter = ImportedFilter(levels: levels)
        return result.isValid ? result : ImportedFilter("#")
    }

    /// Restricts a filter that starts with a wildcard to the topics whose first level is `root`.
    func rooted(at root: Level) -> ImportedFilter {
        ImportedFilter(levels: [root] + self.levels.dropFirst(self.levels[0] == Self.hash ? 0 : 1))
    }

    /// The filter for the topics that match both filters, whatever the client's names are.
    func intersection(_ other: ImportedFilter) -> ImportedFilter? {
        FilterRelation.intersection(self.bytes, other.bytes).map { ImportedFilter(String(decoding: $0, as: UTF8.self)) }
    }

    /// Whether this filter matches every topic that `other` matches, whatever the client ID and user name are.
    func covers(_ other: ImportedFilter) -> Bool { self.intersection(other) == other }

    /// Whether a topic matches both filters for some client.
    func mayOverlap(_ other: ImportedFilter) -> Bool {
        self.withWildcardsForNames.intersection(other.withWildcardsForNames) != nil
    }

    private var withWildcardsForNames: ImportedFilter {
        ImportedFilter(levels: self.levels.map { Self.placeholders.contains($0) ? Self.plus : $0 })
    }

    private static func isWildcard(_ level: Level) -> Bool { level == Self.plus || level == Self.hash }

    private static func hasLiteralPlaceholder(_ level: Level, substitutesNames: Bool) -> Bool {
        if Self.placeholders.contains(level) { return !substitutesNames }
        return zip(level, level.dropFirst()).contains {
            $0 == UInt8(ascii: "%") && Self.placeholders.contains([$0, $1])
        }
    }
}
