import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// A reader's position in the events, log or trace of each node.
struct LiveCursor: Equatable, Sendable {
    private(set) var numbers: [String: UInt64] = [:]

    init() {}

    /// Nil if the text is not a valid cursor.
    init?(_ text: String) {
        guard let bytes = Base64.decodeForURLs(text),
            let numbers = try? JSONDecoder().decode([String: UInt64].self, from: Data(bytes))
        else { return nil }
        self.numbers = numbers
    }

    subscript(_ node: String) -> UInt64? {
        get { self.numbers[node] }
        set { self.numbers[node] = newValue }
    }

    var text: String {
        let encoder = JSONEncoder()
        encoder.outputFormatting = .sortedKeys
        // Strings and numbers can always be encoded.
        return Base64.encodeForURLs((try? encoder.encode(self.numbers)).map { Array($0) } ?? [])
    }
}
