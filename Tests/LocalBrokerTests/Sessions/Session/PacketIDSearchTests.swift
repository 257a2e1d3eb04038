import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Finding a message in flight by its packet identifier")
struct PacketIDSearchTests {
    private func append(_ packetID: UInt16, to queue: inout SessionQueue) {
        queue.lastPacketID = packetID - 1
        let number = queue.lastMessage + 1
        withMessage(payload: "x") {
            queue.append($0, SendOptions(qos: .atLeastOnce), storedAs: number)
        }
    }

    private func queue(inFlight packetIDs: [UInt16]) -> SessionQueue {
        var queue = SessionQueue()
        for packetID in packetIDs {
            self.append(packetID, to: &queue)
            queue.sendNext { _, _ in true }
        }
        return queue
    }

    @Test("acknowledgements in reverse order need no search when the identifiers wrap around from 65,535 to 1")
    func wrapAround() {
        let packetIDs: [UInt16] = Array(65_436...65_535) + Array(1...100)
        var queue = self.queue(inFlight: packetIDs)
        for packetID in packetIDs.reversed() {
            #expect(queue.onAck(packetID) == true)
            #expect(queue.packetIDIndex == nil)
        }
        #expect(queue.isEmpty)
    }

    @Test("a large window with a gap is indexed, is not scanned again while the gap is in flight, and frees its index")
    func gap() {
        var queue = self.queue(inFlight: Array(1...100) + Array(201...300))
        queue.hasGaps = true
        for packetID in 301...450 as ClosedRange<UInt16> {
            self.append(packetID, to: &queue)
            #expect(queue.canSend(window: 1000) == true)
            #expect(queue.hasGaps == (packetID <= 400))
            #expect(queue.packetIDIndex?.lastGap == 100)
            queue.sendNext { _, _ in true }
            #expect(queue.onAck(queue.entry(0).packetID) == true)
        }
        for packetID in 251...450 as ClosedRange<UInt16> { #expect(queue.onAck(packetID) == true) }
        #expect(queue.packetIDIndex == nil)
    }

    @Test("two messages in flight with the same identifier are acknowledged one after the other")
    func repeatedIdentifier() {
        var queue = self.queue(inFlight: Array(1...100) + [500, 500])
        #expect([queue.onAck(500), queue.onAck(500), queue.onAck(500)] == [true, true, false])
    }

    @Test("with random identifiers, a message is sent only if its identifier is free, and is acknowledged exactly once")
    func random() {
        var generator = SplitMix64(seed: 11)
        var queue = SessionQueue()
        var unfinished: [UInt16] = []
        for _ in 0..<10_000 {
            let packetID = UInt16.random(in: 1...2000, using: &generator)
            if unfinished.count < 100 {
                self.append(packetID, to: &queue)
                let isFree = !unfinished.contains(packetID)
                #expect(queue.canSend(window: 1000) == isFree)
                if isFree {
                    queue.sendNext { _, _ in true }
                    unfinished.append(packetID)
                } else {
                    #expect(queue.dropOldestWaiting() == true)
                }
            } else {
                let chosen = Bool.random(using: &generator) ? packetID : unfinished[Int(packetID) % 30]
                #expect(queue.onAck(chosen) == unfinished.contains(chosen))
                unfinished.removeAll { $0 == chosen }
            }
            #expect(queue.packetIDIndex?.positions.count ?? 0 < 1000)
        }
        #expect(queue.packetIDIndex?.isIncomplete == false)
    }
}
