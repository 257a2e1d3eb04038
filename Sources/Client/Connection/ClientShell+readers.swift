import Logging
import NIOCore
import Protocol

/// A QoS 1 or 2 message that has no reader now. Until it has one it is not acknowledged.
struct Stray {
    /// How long the program may take to subscribe again after a restart.
    static let patience = TimeAmount.seconds(10)

    var item: MessageFeed.Item
    /// When nobody is waited for any longer; nil for never.
    var deadline: NIODeadline?
}

extension ClientShell {
    /// - Parameter whenDone: is told when the server has granted all filters, or refuses one.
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
        // What has come before its reader.
        var others: [Stray] = []
        var found = MessageBatches()
        for stray in self.strays {
            let route = self.session.subscriptions.route(Array(stray.item.message.topic.utf8))
            if route.targets.contains(where: { $0.reader == reader }) {
                found.append(stray.item)
            } else {
                others.append(stray)
            }
        }
        self.strays = others
        self.give(&found, to: feed)
    }

    /// - Parameter keeps: whether the messages that the reader has not finished wait for another one.
    func unsubscribe(_ reader: Int, keeps: Bool) {
        guard let feed = self.feeds.removeValue(forKey: reader) else { return }
        self.subscribing[reader] = nil
        self.session.subscriptions.remove(reader: reader, keeps: keeps)
        self.session.onReadersChanged()
        for item in feed.abandon() {
            if keeps {
                self.strays.append(Stray(item: item))
            } else if let arrival = item.arrival {
                self.session.finish(arrival)
            }
        }
    }

    func reportSubscriptions() {
        guard !self.subscribing.isEmpty else { return }
        for (reader, whenDone) in self.subscribing {
            let needsAll = self.feeds[reader]?.options.needsAll ?? true
            switch self.session.subscriptions.progress(of: reader, needsAll: needsAll) {
            case .isWaiting: continue
            case .isGranted: whenDone(.success(()))
            case .isRefused(let filter, let reason):
                whenDone(.failure(.refused("a subscription to \(filter)", reason, nil)))
            }
            self.subscribing[reader] = nil
        }
    }

    /// Gives readers what has come for them.
    func deliver() {
        guard !self.session.received.isEmpty else { return }
        // Taken out, as a copy would cost more than all else here.
        var received = ClientSession.Received()
        swap(&received, &self.session.received)
        // Mostly all is for one reader.
        if received.receivers.count == 1, received.receivers[0].readers.count == 1 {
            self.give(&received.items, toReader: received.receivers[0].readers[0])
        } else {
            self.spread(&received)
        }
        guard self.session.received.isEmpty else { return }
        // Its memory serves for the next ones.
        received.removeAll()
        swap(&received, &self.session.received)
    }

    /// Gives messages to several readers. Each wakes once for all that has come. There are few.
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
                if item.arrival == nil {
                    unclaimed.append(item)
                } else {
                    self.strays.append(Stray(item: item, deadline: .now() + Stray.patience))
                }
            }
        }
        if self.unclaimed.isRead { self.give(&unclaimed, to: self.unclaimed) }
        for index in lines.indices { self.give(&lines[index].items, toReader: lines[index].reader) }
    }

    private func give(_ items: inout MessageBatches, toReader reader: Int) {
        if reader == Self.memberReader { self.learnMembers(items.all) }
        if let feed = self.feeds[reader] { self.give(&items, to: feed) }
    }

    private func give(_ items: inout MessageBatches, to feed: MessageFeed) {
        for arrival in feed.append(&items) { self.session.finish(arrival) }
    }

    /// The server sends again what it had no answer for. What came at QoS 2 it knows to be here.
    func dropRepeatedStrays(hasSession: Bool) {
        let first = self.session.arrivals.first
        self.strays.removeAll { stray in
            guard hasSession, let arrival = stray.item.arrival else { return false }
            return arrival.qos == .atLeastOnce && arrival.number < first
        }
    }

    /// Nobody has subscribed to some messages for long enough.
    func endStrays(_ now: NIODeadline) {
        let ended = self.strays.filter { $0.deadline.map { $0 <= now } ?? false }
        guard !ended.isEmpty else { return }
        self.strays.removeAll { $0.deadline.map { $0 <= now } ?? false }
        if self.unclaimed.isRead {
            var items = MessageBatches()
            for stray in ended { items.append(stray.item) }
            return self.give(&items, to: self.unclaimed)
        }
        for stray in ended { if let arrival = stray.item.arrival { self.session.finish(arrival) } }
        self.configuration.logger.warning(
            "dropped session messages that no subscription is reading; subscribe to their topics or read 'unclaimed'",
            metadata: ["count": "\(ended.count)", "topic": "\(ended[0].item.message.topic)"]
        )
        self.work()
    }
}
