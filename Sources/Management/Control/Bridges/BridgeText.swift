import Support

/// Formats bridges for a terminal. All text is escaped, because a remote broker can choose errors and addresses.
enum BridgeText {
    /// A heading and one row per bridge.
    static func rows(_ items: [BridgesRequest.Item]) -> [[String]] {
        let heading: [String] = [
            "name", "node", "state", "queued", "size", "sent", "received", "rejected", "dropped", "wire", "30 days",
            "address",
        ]
        let rows: [[String]] = items.map { (item: BridgesRequest.Item) -> [String] in
            [
                item.name.escaped, item.node.escaped, item.state.rawValue, "\(item.queuedMessages)",
                StatusText.bytes(item.queuedBytes), "\(item.sent)", "\(item.received)", "\(item.rejected)",
                "\(item.dropped)", Self.billed(item.wireBytes), Self.billed(item.bytesPerMonth),
                (item.address?.escaped ?? "-") + (item.isCompressed == true ? " (compressed)" : ""),
            ]
        }
        return [heading] + rows
    }

    /// Formats bytes in the decimal units in which carriers bill them.
    static func billed(_ bytes: Int?) -> String {
        guard let bytes else { return "-" }
        let (unit, size): (String, Int) =
            bytes < 1_000_000 ? ("kB", 1000) : bytes < 1_000_000_000 ? ("MB", 1_000_000) : ("GB", 1_000_000_000)
        return "\(bytes / size).\(bytes % size * 10 / size) \(unit)"
    }

    /// One line for each bridge that needs attention.
    static func notes(_ items: [BridgesRequest.Item]) -> [String] {
        let deadLetters: [String] = items.filter { $0.deadLetters ?? 0 > 0 }.map {
            let name: String = $0.name.escaped
            return
                "\(name): \(Self.deadLetters($0.deadLetters ?? 0)); run '\(ProgramName.current) dead-letters list \(name)'"
        }
        return Self.problems(items) + deadLetters
    }

    static func deadLetters(_ count: Int) -> String { count == 1 ? "1 dead letter" : "\(count) dead letters" }

    private static func problems(_ items: [BridgesRequest.Item]) -> [String] {
        items.compactMap { (item: BridgesRequest.Item) -> String? in
            let name: String = item.name.escaped
            guard item.state == .orphaned else { return item.error.map { "\(name): \($0.escaped)" } }
            guard item.queuedMessages > 0 || item.deadLetters ?? 0 == 0 else { return nil }
            return """
                \(name): not configured on \(item.node.escaped); configure it to send its queue, or discard the queue \
                with: \(ProgramName.current) session delete '$bridge/\(name)'
                """
        }
    }

    /// The section of `node status`.
    static func section(_ items: [BridgesRequest.Item]) -> String {
        let notes: String = Self.notes(items).map { "  \($0)\n" }.joined()
        return "bridges\n" + StatusText.indented(Self.rows(items)) + notes
    }
}
