import NIOCore
import Protocol

@testable import DunlinStorage
@testable import LocalBroker

/// Records the QoS 2 packet identifiers that a node has written to a client's socket, whether or not they arrive.
final class SocketIdentifiers {
    private let client: VirtualClient
    private var bytes: [UInt8] = []

    init(for client: VirtualClient) {
        self.client = client
    }

    func onWrite(_ buffer: ByteBuffer) {
        self.bytes += buffer.readableBytesView
        var end = 0
        self.bytes.withUnsafeBytes { raw in
            // Malformed packets are skipped here, because the client reports them.
            while let frame = try? FrameScanner.next(in: raw.bytes, from: end, maximumPacketSize: .max) {
                end = frame.end
                let packet = try? PacketDecoder.decode(
                    frame,
                    in: raw.bytes,
                    version: self.client.version,
                    from: .server
                )
                guard case .publish(let publish) = packet, publish.qos == .exactlyOnce else { continue }
                self.client.possiblySent.insert(publish.packetID)
                self.client.writtenPayloads.insert(String(buffer: publish.payload))
            }
        }
        self.bytes.removeFirst(end)
    }
}

/// Records the QoS 2 packet identifiers that a node has stored for a connected client. Nothing is stored when such a
/// message is sent, so neither the node's next process nor its replica can know whether it has been sent.
final class StorageIdentifiers {
    private unowned let simulation: ClusterSimulation
    private var clients: [UInt64: String] = [:]
    private var connected: Set<UInt64> = []
    private var queued: [UInt64: [UInt64: UInt16]] = [:]

    init(_ simulation: ClusterSimulation) {
        self.simulation = simulation
    }

    func onWrite(_ changes: [StorageChange]) {
        for change in changes {
            switch change {
            case .put(.session(let session)):
                self.clients[session.number] = session.clientID
                if session.disconnectedAt == 0 {
                    self.connected.insert(session.number)
                } else {
                    self.connected.remove(session.number)
                }
            case .put(.delivery(let delivery)) where delivery.qos == 2:
                self.queued[delivery.session, default: [:]][delivery.message] = delivery.packetID
            case .delete(.delivery(let session, let message)): self.queued[session]?[message] = nil
            default: break
            }
        }
        for session in self.connected {
            guard let identifiers = self.queued.removeValue(forKey: session)?.values else { continue }
            self.simulation.clients.first { $0.name == self.clients[session] }?.possiblySent.formUnion(identifiers)
        }
    }
}
