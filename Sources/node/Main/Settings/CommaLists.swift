/// Accepts `a,b` for several values of a list setting.
enum CommaLists {
    /// The list settings whose values are split. Other lists hold paths or user names, which may contain commas.
    static let keys: Set<String> = ["join", "protocol-version", "ws-origin", "ws-trusted-proxy"]
    /// The maximum number of values, because the argument parser's time grows quadratically with their number.
    private static let valuesMax: Int = 1000

    /// The individual values of a setting. What cannot be split is left for the setting's parser to refuse.
    static func split(_ values: [String], key: String) -> [String] {
        guard Self.keys.contains(key) else { return values }
        var result: [String] = []
        for value in values {
            let parts: [Substring] = value.split(maxSplits: Self.valuesMax) { $0 == "," || $0.isWhitespace }
            if parts.isEmpty { result.append(value) }
            for part in parts { result.append(String(part)) }
            guard result.count <= Self.valuesMax else { return values }
        }
        return result
    }

    /// Rewrites `--join a,b` on a command line as `--join=a --join=b`.
    static func expand(_ arguments: [String]) -> [String] {
        var result: [String] = []
        var rest: ArraySlice<String> = arguments[...]
        while rest.first != "--", let word: String = rest.popFirst() {
            let parts: [Substring] = word.dropFirst(2).split(separator: "=", maxSplits: 1)
            let key: String = String(parts.first ?? "")
            let value: String? = parts.count > 1 ? String(parts[1]) : rest.first
            guard word.hasPrefix("--"), let value, !value.hasPrefix("-"), Self.split([value], key: key) != [value]
            else {
                result.append(word)
                continue
            }
            if parts.count == 1 { rest.removeFirst() }
            for part in Self.split([value], key: key) { result.append("--\(key)=\(part)") }
        }
        return result + Array(rest)
    }
}
