import Dunlin
import DunlinAdminCommands
import DunlinControl
import NIOCore

/// Tests whether VRRP passes between this host and the holder of the virtual address, without disturbing its clients.
///
/// The holder advertises regularly, which tests one direction. It also responds to an advertisement with priority 0 at
/// once (RFC 5798, section 6.4.3), which tests the other.
struct VRRPProbe {
    enum Outcome {
        case passes
        case nothingArrives
        case noResponse
    }

    private static let number: UInt8 = 112
    private static let burst: Int = 8
    private static let attempts: Int = 3

    private let socket: RawSocket
    private let holder: IPv4Address
    private let interval: TimeAmount

    /// - Returns: nil if this process may not use raw sockets.
    init?(from own: IPv4Address, to holder: IPv4Address, interval: TimeAmount) {
        guard let socket = try? RawSocket(protocol: Self.number, at: own) else { return nil }
        (self.socket, self.holder, self.interval) = (socket, holder, interval)
    }

    func run() -> Outcome {
        guard var packet = self.receive(until: .now() + self.interval * 3 + .seconds(2)) else { return .nothingArrives }
        // The second test is skipped for VRRP version 2, whose checksum has another form, and for a holder that is
        // already giving up the address.
        guard packet[0] == 0x31, packet[2] != 0 else { return .passes }
        packet[2] = 0
        for _ in 0..<Self.attempts {
            let start = NIODeadline.now()
            for _ in 0..<Self.burst { self.socket.send(packet, checksumAt: 6, to: self.holder) }
            var count = 0
            while self.receive(until: start + min(self.interval * 2, .seconds(1))) != nil {
                count += 1
                // At most three regular advertisements fit into this wait, so the others must be responses.
                if count >= Self.burst - 2 { return .passes }
            }
        }
        return .noResponse
    }

    private func receive(until deadline: NIODeadline) -> [UInt8]? {
        while .now() < deadline {
            let time = Int((deadline - .now()).nanoseconds / 1_000_000) + 1
            guard let (sender, packet) = self.socket.receive(withinMilliseconds: time) else { continue }
            if sender == self.holder.bytes, packet.count >= 8 { return packet }
        }
        return nil
    }
}
