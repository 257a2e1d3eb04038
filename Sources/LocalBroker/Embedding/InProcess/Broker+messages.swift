import NIOCore
public import Protocol
import Support

extension Broker {
    /// Subscribes the application to topic filters at QoS 0, without a network connection.
    ///
    /// When this method returns, the subscription applies on all nodes. Retained messages arrive first, with `retain`
    /// set. A message that matches several filters arrives once. Use `$share/group/filter` to join a share group.
    ///
    /// ```swift
    /// for await message in try await broker.messages(matching: "plant/#") { print(message.topic, message.text) }
    /// ```
    ///
    /// - Parameter buffer: The limits and overflow policy for unread messages.
    /// - Throws: ``BrokerRefusal`` if a filter is invalid or the broker has stopped.
    public func messages(
        matching filters: String...,
        buffer: FeedBuffer = FeedBuffer()
    ) async throws(BrokerRefusal) -> LocalMessages {
        try await self.messages(matching: filters, buffer: buffer)
    }

    /// Subscribes the application to an array of topic filters, like the variadic overload.
    public func messages(
        matching filters: [String],
        buffer: FeedBuffer = FeedBuffer()
    ) async throws(BrokerRefusal) -> LocalMessages {
        guard !filters.isEmpty else {
            throw BrokerRefusal(.topicFilterInvalid, "at least one topic filter is required, for example \"#\"")
        }
        var wanted: [[UInt8]] = []
        for text in filters {
            let filter = Array(text.utf8)
            if let refusal = self.refusal(ofFilter: filter) { throw refusal }
            if !wanted.contains(filter) { wanted.append(filter) }
        }
        return LocalMessages(subscription: try await self.subscribe(wanted, buffer))
    }

    private func refusal(ofFilter filter: [UInt8]) -> BrokerRefusal? {
        let problem = filter.withUnsafeBytes { bytes -> String? in
            do throws(ProtocolError) {
                try TopicFilter.validate(bytes.bytes, 0..<bytes.count)
                return self.shared.topicLimits.excess(of: filter)
            } catch {
                return "is not a valid topic filter: \(error.message)"
            }
        }
        return problem.map {
            BrokerRefusal(.topicFilterInvalid, "'\(String(decoding: filter, as: UTF8.self).logged)' \($0)")
        }
    }

    // MARK: Retained messages

    /// Returns the retained messages that match a filter, including those published on other nodes.
    ///
    /// - Parameter filter: A topic filter. An invalid one matches nothing. Use `$SYS/#` for this node's statistics.
    public func retainedMessages(matching filter: String = "#") -> RetainedMessages {
        RetainedMessages(walk: RetainedWalk(Self.validFilters(filter)), shared: self.shared)
    }

    /// The retained message of a topic; nil if there is none.
    public func retainedMessage(_ topic: String) async -> Message? {
        // A topic is a filter that matches only itself.
        guard TopicName.isValid(topic) else { return nil }
        var messages = self.retainedMessages(matching: topic).makeAsyncIterator()
        return await messages.next()
    }

    /// Deletes the matching retained messages on all nodes.
    ///
    /// The broker publishes an empty retained message to each topic, which subscribers also receive.
    ///
    /// - Parameter filter: A topic filter. An invalid one matches nothing.
    /// - Returns: The number of messages deleted. Some may remain if the task is cancelled or the broker stops.
    public func deleteRetained(matching filter: String) async -> Int {
        var count = 0
        for filter in Self.validFilters(filter) {
            var cursor: RetainedCursor? = .start
            while let from = cursor, !Task.isCancelled {
                let part = self.shared.retained.matches(
                    filter: filter,
                    from: from,
                    limit: RetainedDelivery.chunkCount,
                    nowMilliseconds: self.shared.nowMilliseconds
                )
                guard await self.delete(part.entries) else { return count }
                count += part.entries.count
                cursor = part.next
            }
        }
        return count
    }

    private static func validFilters(_ filter: String) -> [[UInt8]] {
        TopicFilter.isValid(filter, shared: false) ? [Array(filter.utf8)] : []
    }

    /// - Returns: false if the broker has been stopped.
    private func delete(_ entries: [RetainedEntry]) async -> Bool {
        guard !entries.isEmpty else { return true }
        var records = ByteBuffer()
        let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
        for entry in entries {
            entry.withTopic { topic in
                // The deletion uses QoS 1, so that it reaches all nodes.
                let deletion = MessageView(
                    topic: topic,
                    properties: nothing,
                    payload: nothing,
                    qos: .atLeastOnce,
                    retain: true
                )
                MessageRecord.appendWithLength(deletion, qos: .atLeastOnce, to: &records)
            }
        }
        let receipt = LocalReceipt()
        await self.submit(records, of: ClientID(text: ""), receipt)
        do throws(BrokerRefusal) {
            try await receipt.result()
            return true
        } catch {
            return false
        }
    }
}
