import Protocol

/// A filter that may contain `%c` and `%u`.
package enum TopicPattern {
    /// Whether the pattern is a valid filter once ordinary names are substituted for `%c` and `%u`.
    package static func isValid(_ pattern: [UInt8]) -> Bool {
        guard !pattern.starts(with: "$share/".utf8) else { return false }
        guard let filter = Self.filter(pattern, clientID: [0x78], userName: [0x78], isDeny: false) else { return false }
        return filter.withUnsafeBytes { TopicFilter.isValid($0) }
    }

    /// Substitutes the client identifier for `%c` and the user name for `%u`.
    ///
    /// A name may be missing, or unsafe because it contains `+`, `#` or `/`, or would start the filter with `$`. An
    /// allow rule then matches nothing, and a deny rule matches every name at that level.
    ///
    /// - Returns: nil if the rule applies to nothing.
    package static func filter(_ pattern: [UInt8], clientID: [UInt8], userName: [UInt8]?, isDeny: Bool) -> [UInt8]? {
        guard pattern.contains(UInt8(ascii: "%")) else { return pattern }
        var result: [UInt8] = []
        for (index, level) in pattern.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false).enumerated()
        {
            if index > 0 { result.append(UInt8(ascii: "/")) }
            if let text = Self.level(level, clientID, userName, isFirst: index == 0 && !isDeny) {
                result += text
            } else if isDeny {
                result.append(UInt8(ascii: "+"))
            } else {
                return nil
            }
        }
        return result.withUnsafeBytes({ TopicFilter.isValid($0) }) ? result : nil
    }

    private static func level(
        _ level: ArraySlice<UInt8>,
        _ clientID: [UInt8],
        _ userName: [UInt8]?,
        isFirst: Bool
    ) -> [UInt8]? {
        var result: [UInt8] = []
        var index = level.startIndex
        while index < level.endIndex {
            let next = index + 1 < level.endIndex ? level[index + 1] : 0
            guard level[index] == UInt8(ascii: "%"), next == UInt8(ascii: "c") || next == UInt8(ascii: "u") else {
                result.append(level[index])
                index += 1
                continue
            }
            guard let name = next == UInt8(ascii: "c") ? clientID : userName, !name.isEmpty,
                !name.contains(where: Self.reaches)
            else { return nil }
            if isFirst, result.isEmpty, name.first == UInt8(ascii: "$") { return nil }
            result += name
            index += 2
        }
        return result
    }

    private static func reaches(_ byte: UInt8) -> Bool {
        byte == UInt8(ascii: "+") || byte == UInt8(ascii: "#") || byte == UInt8(ascii: "/")
    }
}
