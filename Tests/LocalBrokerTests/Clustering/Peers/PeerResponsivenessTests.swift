import NIOCore
import Testing

@testable import LocalBroker

@Suite("Waiting for a peer that confirms late")
struct PeerResponsivenessTests {
    private let normal = TimeAmount.seconds(5)

    private func time(_ seconds: Int64) -> NIODeadline { .uptimeNanoseconds(0) + .seconds(seconds) }

    @Test("a peer that stops confirming messages counts as overdue until it has confirmed all of them")
    func stall() {
        var peer = PeerResponsiveness()
        for second: Int64 in 0...5 {
            #expect(!peer.isOverdue)
            peer.onCheck(sent: 10, confirmed: 3, normal: self.normal, now: self.time(second))
        }
        peer.onConfirmed(through: 9)
        #expect(peer.isOverdue)
        peer.onConfirmed(through: 10)
        #expect(!peer.isOverdue)
        #expect(peer.timeout(normal: self.normal, writeDelay: .seconds(1), now: self.time(304)) == .milliseconds(1500))
        peer.onTimeout(sent: 11, waitingSince: self.time(302))
        peer.onCheck(sent: 11, confirmed: 10, normal: self.normal, now: self.time(304))
        #expect(peer.timeout(normal: self.normal, writeDelay: .zero, now: self.time(305)) == self.normal)
    }

    @Test("a peer that is always behind but makes progress is not considered stalled")
    func slow() {
        var peer = PeerResponsiveness()
        for second: Int64 in 0..<60 {
            peer.onCheck(sent: 1_000, confirmed: UInt64(second), normal: self.normal, now: self.time(second))
            #expect(!peer.isOverdue && peer.stallTime(at: self.time(second)) == .zero)
        }
    }
}
