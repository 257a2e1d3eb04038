import NIOCore
import Protocol
import Testing

@testable import LocalBroker

@Suite("The parts of a connection")
struct ConnectionPartTests {
    private let start = NIODeadline.uptimeNanoseconds(1_000_000_000)

    @Test("an acknowledgement that is ready is not sent before an earlier one that is waiting for storage")
    func order() {
        let promise = StoragePromise()
        var pending = PendingAcknowledgements()
        pending.append(.init(kind: .pubAck, packetID: 1, reason: .success))
        pending.append(.init(kind: .pubAck, packetID: 2, reason: .success, storage: promise))
        pending.append(.init(kind: .pubAck, packetID: 3, reason: .success))
        let first = pending.popReady(now: self.start) { false }
        let second = pending.popReady(now: self.start) { false }
        #expect(first?.entry.packetIDs == 1...1 && first?.hasFailed == false)
        #expect(second == nil && !pending.isEmpty)
    }

    @Test("pending acknowledgements are merged only if they have consecutive packet IDs and wait for the same write")
    func sharing() {
        let promise = StoragePromise()
        var pending = PendingAcknowledgements()
        var results = [pending.extend(by: 7, after: promise)]
        pending.append(.init(kind: .pubAck, packetID: 7, reason: .success, storage: promise))
        results.append(pending.extend(by: 8, after: StoragePromise()))
        results.append(pending.extend(by: 9, after: promise))
        results.append(pending.extend(by: 8, after: promise))
        results.append(pending.extend(by: 9, after: promise))
        #expect(results == [false, false, false, true, true])
    }

    @Test("when a connection's deadline is postponed, a new timer is scheduled only after the old one has fired")
    func timer() {
        var timer = ConnectionTimer(now: self.start)
        var scheduled: [NIODeadline] = []
        let schedule = { (time: NIODeadline) in
            scheduled.append(time)
            return time
        }
        timer.check(at: self.start + .seconds(5), now: self.start, schedule: schedule)
        timer.check(at: self.start + .seconds(9), now: self.start, schedule: schedule)
        #expect(scheduled == [self.start + .seconds(5)])
        let areDue = [5, 6, 9].map { timer.onTimer(now: self.start + .seconds($0), schedule: schedule) }
        #expect(areDue == [false, false, true])
        #expect(scheduled == [self.start + .seconds(5), self.start + .seconds(9)])
    }

    @Test("the receive buffer takes only as many bytes as it needs to complete a partial packet")
    func completion() throws {
        var buffer = ReceiveBuffer(packetSizeMax: 100)
        buffer.append(ByteBuffer(bytes: [0x40]))
        let first = try [UInt8]([2, 0]).withUnsafeBytes { try buffer.completePacket(with: $0) }
        let second = try [UInt8]([7, 0xC0, 0]).withUnsafeBytes { try buffer.completePacket(with: $0) }
        let packet = buffer.take()
        #expect(first == nil && second == 1)
        #expect(packet == ByteBuffer(bytes: [0x40, 2, 0, 7]))
    }
}
