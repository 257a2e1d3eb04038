import NIOCore
import Testing

@testable import LocalBroker

@Suite("Keep alive during an unfinished packet")
struct ConnectionTimerTests {
    private func at(_ seconds: Int64) -> NIODeadline { .uptimeNanoseconds(0) + .seconds(seconds) }

    @Test("while a large packet is arriving, each KiB received restarts the keep alive timer")
    func progress() {
        var timer = ConnectionTimer(now: self.at(0))
        timer.onSocketRead(bytes: 1023, now: self.at(1))
        #expect(timer.lastPacket == self.at(0))
        timer.onSocketRead(bytes: 1, now: self.at(2))
        timer.onSocketRead(bytes: 1023, now: self.at(3))
        #expect(timer.lastPacket == self.at(2))
    }

    @Test("the bytes of a completed packet do not count towards the next KiB that restarts the keep alive timer")
    func earlierPackets() {
        var timer = ConnectionTimer(now: self.at(0))
        timer.onSocketRead(bytes: 1023, now: self.at(1))
        timer.onPacket(now: self.at(1))
        timer.onSocketRead(bytes: 1, now: self.at(2))
        #expect(timer.lastPacket == self.at(1))
    }
}
