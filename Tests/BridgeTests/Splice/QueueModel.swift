import DunlinBridgeCore
import NIOCore
import Protocol

/// A local queue and a scripted remote broker around a splice, with a round trip of 50 ms.
final class QueueModel: SpliceSuite {
    enum Response: Equatable {
        case accept
        case refuse(ReasonCode)
        case close
        /// Refuses the message and closes the connection, as mosquitto 2.0.11 does with `max_queued_messages 0`.
        case refuseAndClose
        case ignore
    }

    let rig: SpliceRig
    var remote: (UInt16) -> Response = { _ in .accept }
    private(set) var accepted: [UInt16] = []
    private(set) var transmissions = 0
    private(set) var connections = 1
    /// The unfinished messages, of which the first `sent` are in flight.
    private(set) var queue: [UInt16] = []
    private var sent = 0
    private var lastID: UInt16 = 0

    init(_ version: ProtocolVersion = .v5, window: Int = 20) throws {
        self.rig = try SpliceRig(version) { settings, _ in settings.maximumInflight = window }
    }

    func publish(_ count: Int) {
        for _ in 0..<count {
            self.lastID += 1
            self.queue.append(self.lastID)
        }
    }

    func run(seconds: Int) {
        for _ in 0..<20 * seconds {
            guard !self.queue.isEmpty else { return }
            self.pump()
            self.rig.advance(.milliseconds(50))
            self.respond()
            self.pump()
            guard self.rig.ending != nil else { continue }
            self.connections += 1
            self.sent = 0
            self.rig.reconnect()
        }
    }

    private func pump() {
        for case .ack(let ack) in self.rig.toLocal() {
            if let index = self.queue.firstIndex(of: ack.packetID) { self.queue.remove(at: index) }
            self.sent -= 1
        }
        // Besides its window, the local broker limits the distance from the oldest unfinished message to the next one
        // that it sends. Finished messages in between count towards that distance.
        while self.rig.ending == nil, self.sent < min(self.queue.count, self.rig.splice.localWindow),
            Int(self.queue[self.sent] - self.queue[0]) < max(1_024, 2 * self.rig.splice.localWindow)
        {
            self.rig.fromLocal(self.message("out/a", self.queue[self.sent]))
            self.sent += 1
        }
    }

    private func respond() {
        for packet in self.rig.toRemote() where self.rig.ending == nil {
            if packet == .pingReq { self.rig.fromRemote(.pingResp) }
            guard case .publish(let publish) = packet else { continue }
            self.transmissions += 1
            switch self.remote(publish.packetID) {
            case .accept:
                self.accepted.append(publish.packetID)
                self.rig.fromRemote(self.ack(.pubAck, publish.packetID))
            case .refuse(let reason):
                let id = publish.packetID
                self.rig.fromRemote(bytes: [0x40, 3, UInt8(id >> 8), UInt8(id & 0xFF), reason.rawValue])
            case .close:
                self.rig.splice.onRemoteClosed(byPeer: true, now: self.rig.now)
            case .refuseAndClose:
                self.rig.fromRemote(self.ack(.pubAck, publish.packetID, .notAuthorized))
                self.rig.splice.onRemoteClosed(byPeer: true, now: self.rig.now)
            case .ignore:
                break
            }
        }
    }
}
