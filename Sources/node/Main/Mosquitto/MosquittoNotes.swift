import Support

/// Formats the comments of a translation and keeps them to a readable size.
enum MosquittoNotes {
    private static let noteBytesMax: Int = 600
    private static let totalBytesMax: Int = 32 * 1024
    /// The limit for similar notes, so that a bridge with hundreds of topics does not crowd out the other notes.
    private static let repeatsMax: Int = 20

    /// The notes in the order of the lines, without duplicates, followed by the problems of the generated settings.
    static func format(
        _ notes: [(line: MosquittoLine, text: String)],
        lines: [MosquittoLine],
        problems: [String]
    ) -> [String] {
        var bySource: [String: [String]] = [:]
        for note in notes { bySource[note.line.source.description, default: []].append(note.text) }
        var result: [String] = []
        var repeats: [String: Int] = [:]
        var bytes: Int = 0
        var omitted: Int = max(0, problems.count - Self.repeatsMax)
        for line in lines {
            var seen: Set<String> = []
            let texts: [String] = bySource.removeValue(forKey: line.source.description) ?? []
            for text in texts where seen.insert(text).inserted {
                let kind: String = "\(line.option.logged): \(text)"
                repeats[kind, default: 0] += 1
                guard bytes < Self.totalBytesMax, repeats[kind, default: 0] <= Self.repeatsMax else {
                    omitted += 1
                    continue
                }
                let note: String = Self.shortened("\(line.source), \(kind)")
                bytes += note.utf8.count
                result.append(note)
            }
        }
        for problem in problems.prefix(Self.repeatsMax) {
            result.append(Self.shortened("Fix before starting the node: \(problem)"))
        }
        if omitted > 0 { result.append("Further notes omitted: \(omitted).") }
        return result
    }

    /// Escapes a note and, if it is long, omits its middle. That keeps the location at its start and the reason at its
    /// end.
    static func shortened(_ text: String) -> String {
        let escaped: String = text.escaped
        guard escaped.utf8.count > Self.noteBytesMax else { return escaped }
        let start: String = String(decoding: escaped.utf8.prefix(Self.noteBytesMax / 2), as: UTF8.self)
        let end: String = String(decoding: escaped.utf8.suffix(Self.noteBytesMax / 2), as: UTF8.self)
        return "\(start)…\(end)"
    }
}
