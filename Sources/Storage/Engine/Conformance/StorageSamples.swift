/// Values for `StorageConformanceRun`.
enum StorageSamples {
    /// A value whose key has these numbers. Values of different versions differ in a non-key field, if the table has
    /// one.
    static func value(
        _ table: StorageTable,
        _ number: UInt64,
        of session: UInt64 = 1,
        version: UInt8 = 1
    ) -> StoredValue {
        switch table {
        case .settings: .setting(Stored.Setting(name: "setting \(number)", value: "\(version)"))
        case .sessions: self.session(number, clientID: "client \(version)")
        case .subscriptions: self.subscription(Array("filter/\(number)".utf8), of: session, options: version)
        case .messages: .message(Stored.Message(number: number, record: [version]))
        case .deliveries: .delivery(self.delivery(number, of: session, isReceived: version > 1))
        case .receipts: .receipt(Stored.Receipt(session: session, packetID: UInt16(truncatingIfNeeded: number)))
        case .wills:
            .will(Stored.Will(session: number, record: [version], expirySeconds: nil, delaySeconds: 0, dueAt: 0))
        case .retained: self.retained(Array("topic/\(number)".utf8), record: [version])
        }
    }

    static func session(_ number: UInt64, clientID: String, userName: String? = nil) -> StoredValue {
        .session(
            Stored.Session(
                number: number,
                clientID: clientID,
                userName: userName,
                expirySeconds: .max,
                disconnectedAt: 0
            )
        )
    }

    static func subscription(
        _ filter: [UInt8],
        of session: UInt64 = 1,
        options: UInt8 = 1,
        retainedFrom: [UInt8]? = nil
    ) -> StoredValue {
        .subscription(
            Stored.Subscription(
                session: session,
                filter: filter,
                options: options,
                identifier: 268_435_455,
                share: .max,
                retainedFrom: retainedFrom
            )
        )
    }

    static func delivery(_ message: UInt64, of session: UInt64, isReceived: Bool = false) -> Stored.Delivery {
        Stored.Delivery(
            session: session,
            message: message,
            qos: 2,
            packetID: .max,
            isReceived: isReceived,
            retain: true,
            share: .max,
            identifier: 268_435_455,
            size: .max
        )
    }

    static func retained(_ topic: [UInt8], record: [UInt8] = [1], stamp: UInt64 = 1) -> StoredValue {
        .retained(Stored.Retained(topic: topic, record: record, stamp: stamp))
    }

    /// Values of all tables in key order, with the smallest and largest field values. The keys are chosen to sort
    /// differently if text is collated alphabetically or numbers are compared as text.
    static var extremes: [StoredValue] {
        var values: [StoredValue] = [
            .setting(Stored.Setting(name: "a", value: "")), .setting(Stored.Setting(name: "b", value: "é'\"%")),
            self.session(9, clientID: "", userName: ""), self.session(10, clientID: "é", userName: nil),
            .session(
                Stored.Session(
                    number: 1 << 62,
                    clientID: "c",
                    userName: "u",
                    expirySeconds: 0,
                    disconnectedAt: 1 << 50
                )
            ),
            self.subscription(Array("#".utf8), of: 9, retainedFrom: []),
            self.subscription(Array("B".utf8), of: 9, retainedFrom: Array("t".utf8)),
        ]
        values += ["a", "a/b", "ab", "é"].map { self.subscription(Array($0.utf8), of: 9) }
        values += [
            self.subscription(Array("#".utf8), of: 10), .message(Stored.Message(number: 9, record: [])),
            .message(Stored.Message(number: 10, record: [0, 0xff, 0xfe])),
            .message(Stored.Message(number: 1 << 62, record: [1])),
        ]
        for (session, message) in [(9, 9), (9, 10), (9, 1 << 62), (10, 1)] as [(UInt64, UInt64)] {
            values.append(.delivery(self.delivery(message, of: session)))
        }
        for (session, packetID) in [(9, 9), (9, 10), (9, .max), (10, 1)] as [(UInt64, UInt16)] {
            values.append(.receipt(Stored.Receipt(session: session, packetID: packetID)))
        }
        return values + [
            .will(Stored.Will(session: 9, record: [], expirySeconds: nil, delaySeconds: .max, dueAt: 1 << 50)),
            .will(Stored.Will(session: 10, record: [0], expirySeconds: 0, delaySeconds: 0, dueAt: 0)),
            // A will whose session is not stored.
            self.value(.wills, 11),
            self.retained(Array("a".utf8), record: [], stamp: .max), self.retained(Array("b".utf8), stamp: 0),
        ]
    }
}
