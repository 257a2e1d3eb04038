import Synchronization

/// Checks that each change has its intended effect and no other.
extension StorageConformanceRun {
    mutating func checkReplacement() async throws {
        for table in StorageTable.allCases {
            for version in UInt8(1)...2 {
                let value = StorageSamples.value(table, 1, version: version)
                try await self.write([.put(value)], "a value that replaces one with the same key")
                try await self.expect([value], in: table, "`put` must replace the value with the same key")
            }
        }
    }

    mutating func checkDeletion() async throws {
        var values = StorageTable.allCases.flatMap { table in (1...2).map { StorageSamples.value(table, $0) } }
        try await self.write(values.map { .put($0) }, "values of all tables")
        for table in StorageTable.allCases {
            let key = StorageSamples.value(table, 1).key
            values.removeAll { $0.key == key }
            for kind in ["a deletion", "the deletion of a value that does not exist"] {
                try await self.write([.delete(key)], kind)
            }
            guard try await self.expectAll(values, "`delete` must delete the value of its key, and no other") else {
                return
            }
        }
    }

    /// Checks every table, and reports a violated rule only once.
    private mutating func expectAll(_ values: [StoredValue], _ rule: String) async throws -> Bool {
        for table in StorageTable.allCases {
            let wanted = values.filter { $0.key.table == table }
            guard try await self.expect(wanted, in: table, rule) else { return false }
        }
        return true
    }

    mutating func checkEndOfSession() async throws {
        var values: [StoredValue] = []
        for number in UInt64(1)...3 {
            for table in [StorageTable.settings, .sessions, .messages, .wills, .retained] {
                values.append(StorageSamples.value(table, number))
            }
            for table in [StorageTable.subscriptions, .deliveries, .receipts] {
                values += (1...3).map { StorageSamples.value(table, $0, of: number) }
            }
        }
        try await self.write(values.map { .put($0) }, "values of all tables")
        // A broker may delete the session's row first, and its other rows later.
        try await self.write([.delete(.session(1))], "the deletion of a session that has subscriptions")
        for session in [1, 2, 99] as [UInt64] {
            try await self.write([.deleteSession(session)], "`deleteSession`, whether or not the session exists")
        }
        _ = try await self.expectAll(
            values.filter { $0.key.session == nil || $0.key.session == 3 },
            """
            `deleteSession` must delete exactly the session and its subscriptions, deliveries, receipts and will, \
            even if the session itself was already deleted
            """
        )
    }

    mutating func checkStamps() async throws {
        let topic = Array("t".utf8)
        let new = StorageSamples.retained(topic, record: [2], stamp: 1 << 63)
        let rule =
            "a retained message must be kept if its `stamp`, compared as an unsigned number, is higher than that of"
        try await self.write([.put(StorageSamples.retained(topic, stamp: 4))], "a retained message")
        try await self.write([.put(new)], "a retained message with a higher stamp")
        try await self.expect([new], in: .retained, "a retained message must be replaced by one with a higher `stamp`")
        try await self.write([.put(StorageSamples.retained(topic, stamp: 5))], "a retained message with a lower stamp")
        try await self.expect([new], in: .retained, "\(rule) the message being written")
        try await self.write([.put(new)], "the same retained message again")
        try await self.write([.deleteRetained(topic: topic, stamp: 5)], "`deleteRetained` with a lower stamp")
        try await self.expect([new], in: .retained, "\(rule) `deleteRetained`")
        for _ in 1...2 {
            try await self.write(
                [.deleteRetained(topic: topic, stamp: 1 << 63)],
                "`deleteRetained`, even if the message does not exist"
            )
        }
        try await self.expect([], in: .retained, "`deleteRetained` must delete a message with the same `stamp`")
    }

    /// Checks a large write, as caused by a message to many clients or by changes that accumulated while the disk was
    /// busy.
    mutating func checkLongWrite() async throws {
        let values = (1...10_000).map { StorageSamples.value(.deliveries, $0) }
        try await self.write(values.map { .put($0) }, "10,000 changes at a time")
        let found = try await self.all(.deliveries)
        if found.count != values.count {
            self.note("`write` must apply all 10,000 changes; found \(found.count) values")
        }
        try await self.write([.deleteSession(1)], "the deletion of a session with 10,000 deliveries")
        try await self.write([], isDurable: true, "an empty list of changes, which only flushes earlier writes to disk")
    }

    // MARK: Atomicity

    /// Checks that a write is atomic by reading during it. A broker never does that, but there is no other way to
    /// observe atomicity from outside. A non-atomic write would be partly applied after a crash.
    mutating func checkAtomicity() async throws {
        let messages = (1...50).map { StorageSamples.value(.messages, $0) }
        let writes: [[StorageChange]] = [messages.map { .put($0) }, messages.map { .delete($0.key) }]
        let storage = self.storage
        for changes in writes + writes {
            let isWritten = Flag()
            async let part = Self.findPart(of: 50, in: storage, until: isWritten)
            try await self.write(changes, "50 changes during a concurrent read")
            isWritten.value.store(true, ordering: .relaxed)
            guard let count = await part else { continue }
            self.note(
                "`write` must apply all changes atomically; \(count) of 50 messages were visible before it returned"
            )
            return
        }
    }

    private final class Flag: Sendable {
        let value = Atomic(false)
    }

    /// Reads the messages repeatedly until the write has finished. Returns the count if a read saw only some of them.
    @concurrent
    private static func findPart(of count: Int, in storage: any Storage, until isWritten: Flag) async -> Int? {
        while !isWritten.value.load(ordering: .relaxed), !Task.isCancelled {
            // A storage may refuse to read meanwhile.
            let found = try? await storage.messages((1...UInt64(count)).map { $0 }).count
            if let found, found > 0, found < count { return found }
            await Task.yield()
        }
        return nil
    }

    // MARK: Closing

    /// Checks that written values are still present after the storage is closed and reopened.
    mutating func checkReopening(_ open: () async throws -> any Storage) async {
        await self.check { run in
            let values = StorageSamples.extremes
            try await run.write(values.map { .put($0) }, isDurable: true, "values of all tables")
            let last = StorageSamples.value(.messages, 11)
            try await run.write([.put(last), .delete(values[0].key)], "a non-durable write")
            try await run.reopen(open)
            _ = try await run.expectAll(
                values.dropFirst() + [last],
                "everything written before `close` must be present after reopening, even with `isDurable: false`"
            )
        }
    }
}
