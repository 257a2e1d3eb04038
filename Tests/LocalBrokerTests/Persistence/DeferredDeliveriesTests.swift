import NIOCore
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("Deliveries whose storage write is deferred")
struct DeferredDeliveriesTests {
    private let start = NIODeadline.uptimeNanoseconds(1_000_000_000)
    private let allowance = TimeAmount.microseconds(400)

    @Test("if all subscribers acknowledge a message in time, the publisher is acknowledged without a storage write")
    func acknowledged() {
        var deferred = DeferredDeliveries<String>()
        deferred.add(1, for: 1)
        deferred.add(1, for: 2)
        deferred.endTick("first", allowance: self.allowance, now: self.start)
        deferred.add(2, for: 1)
        deferred.endTick("second", allowance: self.allowance, now: self.start)
        #expect(deferred.finish(session: 1, message: 2) == true)
        #expect(deferred.finish(session: 2, message: 1) == true)
        #expect(deferred.takeSatisfied() == nil)
        #expect(deferred.finish(session: 1, message: 1) == true)
        #expect([deferred.takeSatisfied(), deferred.takeSatisfied()] == ["first", "second"])
        #expect(deferred.isEmpty)
    }

    @Test("a deferred delivery is written to storage if its subscriber does not acknowledge it in time")
    func late() {
        var deferred = DeferredDeliveries<String>()
        for message: UInt64 in 1...2 { deferred.add(message, for: 1) }
        deferred.endTick("first", allowance: self.allowance, now: self.start)
        _ = deferred.finish(session: 1, message: 1)
        #expect(deferred.late(at: self.start) == ([], []))
        let later = self.start + .milliseconds(1)
        deferred.add(3, for: 1)
        deferred.endTick("second", allowance: self.allowance, now: later)
        #expect(deferred.late(at: later) == ([2], ["first"]))
        #expect(deferred.finish(session: 1, message: 2) == false)
        #expect(deferred.finish(session: 1, message: 3) == true)
        #expect(deferred.takeSatisfied() == "second")
    }

    @Test(
        "the timer for deferred deliveries fires later after many timely acknowledgements, and resets after a late one"
    )
    func steady() {
        typealias Deferred = DeferredDeliveries<String>
        var deferred = Deferred()
        let due = self.start + self.allowance + Deferred.delayOfEach
        let count = UInt64(Deferred.steadyCount)
        for message in 1...count {
            deferred.add(message, for: 1)
            deferred.endTick("quick", allowance: self.allowance, now: self.start)
            #expect(deferred.timerDue == due)
            _ = deferred.finish(session: 1, message: message)
            while deferred.takeSatisfied() != nil {}
        }
        deferred.add(count + 1, for: 1)
        deferred.endTick("slow", allowance: self.allowance, now: self.start)
        #expect(deferred.timerDue == self.start + Deferred.delayMax)
        #expect(deferred.late(at: due) == ([count + 1], ["slow"]))
        deferred.add(count + 2, for: 1)
        deferred.endTick("next", allowance: self.allowance, now: self.start)
        #expect(deferred.timerDue == due)
    }

    @Test("even with thousands of deferred deliveries, the timer that stores them is due within the maximum delay")
    func longest() {
        var deferred = DeferredDeliveries<String>()
        for message: UInt64 in 1...3000 { deferred.add(message, for: 1) }
        for message: UInt64 in 1...300 { _ = deferred.finish(session: 1, message: message) }
        deferred.endTick("many", allowance: self.allowance, now: self.start)
        #expect(deferred.timerDue == self.start + DeferredDeliveries<String>.delayMax)
    }

    @Test("if a message has many subscribers, the storage write is deferred for only a limited number of them")
    func many() {
        var deferred = DeferredDeliveries<String>()
        let taken = (1...100).count { deferred.add(1, for: $0) }
        #expect(taken == DeferredDeliveries<String>.receiversMax)
    }
}

extension DeferredDeliveries<String> {
    @discardableResult
    fileprivate mutating func add(_ message: UInt64, for session: UInt64) -> Bool {
        let delivery = Stored.Delivery(
            session: session,
            message: message,
            qos: 1,
            packetID: 1,
            isReceived: false,
            retain: false,
            share: 0,
            identifier: 0,
            size: 1
        )
        return self.add(delivery) { $0.writeInteger(UInt8(truncatingIfNeeded: message)) }
    }

    fileprivate mutating func late(at now: NIODeadline) -> (messages: [UInt64], waiters: [String]) {
        var entries: [JournalEntry] = []
        var waiters: [String] = []
        self.takeLate(now: now, &entries, &waiters)
        return (
            entries.compactMap {
                if case .enqueue(let delivery, let record) = $0, record == [UInt8(truncatingIfNeeded: delivery.message)]
                {
                    delivery.message
                } else {
                    nil
                }
            }, waiters
        )
    }
}
