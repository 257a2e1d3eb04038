/// Collects events for the application during a tick, and delivers them as a batch.
extension Shard {
    /// A batch of this size is delivered without waiting for the end of the tick.
    private static let eventsMax = 1024

    /// Whether events of these kinds have a consumer. Check this first, because creating an event costs more.
    @inline(__always)
    func notes(_ kinds: BrokerEvent.Kinds) -> Bool { self.shared.events.want(kinds) }

    func note(_ event: BrokerEvent) {
        self.newEvents.append(event)
        if self.newEvents.count >= Self.eventsMax { self.submitEvents() }
        self.beginTick()
    }

    /// Delivers the collected events. Call it before another shard can observe their effects, so that the other shard's
    /// events come after them.
    func submitEvents() {
        guard !self.newEvents.isEmpty else { return }
        self.shared.events.add(self.newEvents)
        self.newEvents.removeAll(keepingCapacity: true)
    }

    func noteEnded(_ session: Session, _ ending: SessionEnding) {
        self.notify(.sessionEnded(ending), of: session.clientID.text)
        if self.notes(.sessionEnded) { self.note(.sessionEnded(session.clientID.text, ending)) }
    }

    /// Merges consecutive drops with the same client and cause into one event, because there may be very many.
    func noteEvent(_ messages: DroppedMessages) {
        if case .dropped(var last)? = self.newEvents.last, last.cause == messages.cause,
            last.clientID.utf8.elementsEqual(messages.clientID.utf8)
        {
            last.count += messages.count
            self.newEvents[self.newEvents.count - 1] = .dropped(last)
        } else {
            self.note(.dropped(messages))
        }
    }
}
