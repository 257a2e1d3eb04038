import Logging
import NIOCore
import Protocol

/// A QoS 1 or 2 message that currently has no reader. It is not acknowledged while it waits for one.
struct UnclaimedMessage {
    /// How long the program may take to subscribe again after a restart.
    static let gracePeriod = TimeAmount.seconds(10)

    var item: MessageFeed.Item
    /// When to stop waiting for a reader; nil to wait indefinitely.
    var deadline: NIODeadline?
}

extension ClientShell {
    /// - Parameter whenDone: called when the server has granted all filters, or has refused one.
    func subscribe(
        _ reader: Int,
        _ subscriptions: [Subscription],
        _ feed: MessageFeed,
        whenDone: @escaping @Sendable (Result<Void, MQTTError>) -> Void
    ) {
        self.feeds[reader] = feed
        self.subscribing[reader] = whenDone
        self.session.subscriptions.add(subscriptions, for: reader)
        self.session.onReadersChanged()
        self.reportSubscriptions()
        // Deliver the messages that arrived before this reader subscribed.
        var others: [UnclaimedMessage] = []
        var found = MessageBatches()
        for held in self.unclaimedMessages {
            let route = self.session.subscriptions.route(Array(held.item.message.topic.utf8))
            if route.targets.contains(where: { $0.reader == reader }) {
                found.append(held.item)
            } else {
                others.append(held)
            }
        }
        self.unclaimedMessages = others
        self.enqueue(&found, to: feed)
    }

    /// - Parameter keepsSubscription: whether the messages that the reader has not finished wait for another one.
    func unsubscribe(_ reader: Int, keepsSubscription: Bool) {
        guard let feed = self.feeds.removeValue(forKey: reader) else { return }
        self.subscribing[reader] = nil
        self.session.subscriptions.remove(reader: reader, keepsSubscription: keepsSubscription)
        self.session.onReadersChanged()
        for item in feed.abandon() {
            if keepsSubscription {
                self.unclaimedMessages.append(UnclaimedMessage(item: item))
            } else if let incoming = item.incoming {
                self.session.finish(incoming)
            }
        }
    }

    /// Removes filters from the server, and settles the receipt when it has acknowledged them all.
    func unsubscribe(from filters: [String], caller: Int, _ receipt: RequestReceipt) {
        if let filter = filters.first(where: self.session.subscriptions.hasReader) {
            return receipt.settle(.failure(.inUse(filter)))
        }
        self.unsubscribing[caller] = receipt
        self.session.subscriptions.unsubscriptions.add(filters, for: caller)
        self.session.sendRequests()
    }

    func forgetUnsubscription(of caller: Int) {
        self.unsubscribing[caller] = nil
        self.session.subscriptions.unsubscriptions.forget(caller: caller)
    }

    func reportUnsubscriptions() {
        guard !self.unsubscribing.isEmpty else { return }
        for completion in self.session.subscriptions.unsubscriptions.takeCompletions() {
            let receipt = self.unsubscribing.removeValue(forKey: completion.caller)
            receipt?.settle(completion.error.map { .failure($0) } ?? .success(()))
        }
    }

    func reportSubscriptions() {
        guard !self.subscribing.isEmpty else { return }
        for (reader, whenDone) in self.subscribing {
            let needsAll = self.feeds[reader]?.options.requiresAllFilters ?? true
            switch self.session.subscriptions.progress(of: reader, needsAll: needsAll) {
            case .isWaiting: continue
            case .isGranted: whenDone(.success(()))
            case .isRefused(let filter, let reason):
                whenDone(.failure(.refused("a subscription to \(filter)", reason, nil)))
            }
            self.subscribing[reader] = nil
        }
    }

    /// Passes the received messages to their readers.
    func deliver() {
        guard !self.session.received.isEmpty else { return }
        // The messages are swapped out, because copying them would cost more than the rest of this method.
        var received = ClientSession.Received()
        swap(&received, &self.session.received)
        // Usually all messages are for one reader.
        if received.receivers.count == 1, received.receivers[0].readers.count == 1 {
            self.enqueue(&received.items, toReader: received.receivers[0].readers[0])
        } else {
            self.spread(&received)
        }
        guard self.session.received.isEmpty else { return }
        // Reuse the storage for the next messages.
        received.removeAll()
        swap(&received, &self.session.received)
    }

    /// Distributes messages among several readers, waking each only once. There are few readers, so a linear search
    /// suffices.
    private func spread(_ received: inout ClientSession.Received) {
        var lines: [(reader: Int, items: MessageBatches)] = []
        var unclaimed = MessageBatches()
        for (readers, count) in received.receivers {
            for _ in 0..<count {
                guard let item = received.items.popFirst() else { break }
                for reader in readers {
                    let index = lines.lastIndex { $0.reader == reader } ?? lines.endIndex
                    if index == lines.endIndex { lines.append((reader, MessageBatches())) }
                    lines[index].items.append(item)
                }
                guard readers.isEmpty else { continue }
                if item.incoming == nil {
                    unclaimed.append(item)
                } else {
                    self.unclaimedMessages.append(
                        UnclaimedMessage(item: item, deadline: .now() + UnclaimedMessage.gracePeriod)
                    )
                }
            }
        }
        if self.unclaimed.isRead { self.enqueue(&unclaimed, to: self.unclaimed) }
        for index in lines.indices { self.enqueue(&lines[index].items, toReader: lines[index].reader) }
    }

    private func enqueue(_ items: inout MessageBatches, toReader reader: Int) {
        if reader == Self.memberReader { self.updateMembers(items.all) }
        if let feed = self.feeds[reader] { self.enqueue(&items, to: feed) }
    }

    private func enqueue(_ items: inout MessageBatches, to feed: MessageFeed) {
        for incoming in feed.append(&items) { self.session.finish(incoming) }
    }

    /// Drops the unclaimed QoS 1 messages of earlier connections, which a resumed session redelivers. QoS 2 messages
    /// are kept, because their redeliveries are discarded as duplicates.
    func dropRedeliveredUnclaimed(hasSession: Bool) {
        let first = self.session.incomingMessages.first
        self.unclaimedMessages.removeAll { held in
            guard hasSession, let incoming = held.item.incoming else { return false }
            return incoming.qos == .atLeastOnce && incoming.number < first
        }
    }

    /// Passes the unclaimed messages whose deadline has passed to the reader of `unclaimed`. If there is no such
    /// reader, they are acknowledged and dropped.
    func expireUnclaimed(_ now: NIODeadline) {
        let ended = self.unclaimedMessages.filter { $0.deadline.map { $0 <= now } ?? false }
        guard !ended.isEmpty else { return }
        self.unclaimedMessages.removeAll { $0.deadline.map { $0 <= now } ?? false }
        if self.unclaimed.isRead {
            var items = MessageBatches()
            for held in ended { items.append(held.item) }
            return self.enqueue(&items, to: self.unclaimed)
        }
        for held in ended { if let incoming = held.item.incoming { self.session.finish(incoming) } }
        self.configuration.logger.warning(
            "dropped session messages that no subscription is reading; subscribe to their topics or read 'unclaimed'",
            metadata: ["count": "\(ended.count)", "topic": "\(ended[0].item.message.topic)"]
        )
        self.work()
    }
}
