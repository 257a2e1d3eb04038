/// Checks that reads return what was written.
extension StorageConformanceRun {
    /// Checks everything that can be checked without closing the storage.
    mutating func checkAll() async {
        await self.begin()
        await self.check { try await $0.checkValues() }
        await self.check { try await $0.checkBytes() }
        await self.check { try await $0.checkSizes() }
        await self.check { try await $0.checkPages() }
        await self.check { try await $0.checkMessages() }
        await self.check { try await $0.checkReplacement() }
        await self.check { try await $0.checkDeletion() }
        await self.check { try await $0.checkEndOfSession() }
        await self.check { try await $0.checkStamps() }
        await self.check { try await $0.checkLongWrite() }
        await self.check { try await $0.checkAtomicity() }
    }

    private mutating func checkValues() async throws {
        let values = StorageSamples.extremes
        try await self.write(
            values.reversed().map { .put($0) },
            isDurable: true,
            "changes in any order, including a delivery before its session and message, and a will without a session"
        )
        for table in StorageTable.allCases {
            let wanted = values.filter { $0.key.table == table }
            guard try await self.expect(wanted, in: table, "`read` must return values exactly as they were written")
            else { continue }
            // The verification of replicas relies on key order in all tables but these two, which may have any order.
            guard table != .settings, table != .retained else { continue }
            if try await self.all(table) != wanted {
                self.note(
                    """
                    `read` must return the values of `.\(table)` in key order: by session, then by number or by the \
                    bytes of the filter
                    """
                )
            }
        }
    }

    /// Checks that topics and filters are compared byte by byte.
    private mutating func checkBytes() async throws {
        let texts: [[UInt8]] = [[0x41], [0x61], [0x61, 0x20], [0x61, 0xcc, 0x81], [0xc3, 0xa1]]
        let rule =
            """
            topics and filters must be compared byte by byte: 'A', 'a', 'a ' and the two encodings of 'á' are all \
            different
            """
        for (table, values) in [
            (StorageTable.retained, texts.map { StorageSamples.retained($0) }),
            (.subscriptions, texts.map { StorageSamples.subscription($0) }),
        ] {
            try await self.write(
                values.map { .put($0) },
                "topics and filters that differ only in case, spaces or accents"
            )
            try await self.expect(values, in: table, rule)
        }
    }

    private mutating func checkSizes() async throws {
        let name = String(repeating: "n", count: 65_535)
        let record = [UInt8](repeating: 0xff, count: 1 << 20)
        // The two topics differ only in the last byte.
        let topics = [UInt8(ascii: "a"), UInt8(ascii: "b")].map { [UInt8](repeating: 0x74, count: 65_534) + [$0] }
        var values: [StoredValue] = [
            StorageSamples.session(1, clientID: name, userName: name),
            .message(Stored.Message(number: 1, record: record)),
            .will(Stored.Will(session: 1, record: record, expirySeconds: nil, delaySeconds: 0, dueAt: 0)),
        ]
        for topic in topics {
            values += [StorageSamples.retained(topic, record: record), StorageSamples.subscription(topic)]
        }
        let kind = "topics, filters and names of 65,535 bytes, and records of a megabyte"
        try await self.write(values.map { .put($0) }, kind)
        for table in [StorageTable.sessions, .messages, .wills, .retained, .subscriptions] {
            let wanted = values.filter { $0.key.table == table }
            try await self.expect(wanted, in: table, "the storage must preserve \(kind)")
        }
    }

    private mutating func checkPages() async throws {
        for table in StorageTable.allCases {
            try await self.write((1...5).map { .put(StorageSamples.value(table, $0)) }, "values of `.\(table)`")
            let whole = try await self.read(table, limit: 100)
            guard whole.count == 5 else { continue }
            for limit in 1...2 { try await self.checkPages(table, whole, limit: limit) }
            try await self.write([.delete(whole[1].key)], "a deletion")
            guard try await self.read(table, after: whole[1].key, limit: 1) != [whole[2]] else { continue }
            self.note("`read` must continue after a key whose value has been deleted; failed for `.\(table)`")
        }
    }

    private mutating func checkPages(_ table: StorageTable, _ whole: [StoredValue], limit: Int) async throws {
        var rest = whole[...]
        while true {
            let key = rest.startIndex == 0 ? nil : whole[rest.startIndex - 1].key
            let page = try await self.read(table, after: key, limit: limit)
            guard page.count <= limit else {
                self.note("`read` must return at most `limit` values; failed for `.\(table)`")
                return
            }
            guard rest.starts(with: page), page.isEmpty == rest.isEmpty else {
                self.note(
                    """
                    `read` must continue directly after the given key and return an empty result only at the end; \
                    failed for `.\(table)`
                    """
                )
                return
            }
            if page.isEmpty { return }
            rest = rest.dropFirst(page.count)
        }
    }

    private mutating func checkMessages() async throws {
        let values = [3, 7, 19_999, 1 << 40].map { Stored.Message(number: $0, record: [1]) }
        try await self.write(values.map { .put(.message($0)) }, "messages")
        // A starting broker requests this many messages at once.
        let found = try await self.messages(Array(1...20_000))
        if found.sorted(by: { $0.number < $1.number }) != Array(values.dropLast()) {
            self.note("`messages` must return each existing message once and omit missing ones")
        }
        if try await !self.messages([]).isEmpty {
            self.note("`messages` must return an empty result for an empty list of numbers")
        }
    }
}
