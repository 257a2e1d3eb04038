import NIOCore
import Protocol

/// A model of a conforming server, without sockets. It keeps one session across all connections.
struct ServerModel {
    /// The messages that the client has published, in the order of their acceptance.
    private(set) var taken: [Publish] = []
    /// QoS 2 identifiers that the client has not released.
    private var held: Set<UInt16> = []
    /// The messages for the client that it has not yet acknowledged.
    private var unacknowledged: [Publish]
    private var released: Set<UInt16> = []
    private var input = ByteBuffer()
    /// The bytes to send to the client.
    var output = ByteBuffer()

    init(sends messages: [Publish]) {
        self.unacknowledged = messages
    }

    var isDone: Bool { self.unacknowledged.isEmpty && self.held.isEmpty }

    mutating func onConnected(isFirst: Bool) throws {
        for message in self.unacknowledged {
            if self.released.contains(message.packetID) {
                try self.send(.ack(Ack(.pubRel, packetID: message.packetID)))
            } else {
                var message = message
                message.dup = !isFirst
                try self.send(.publish(message))
            }
        }
    }

    mutating func onDisconnected() {
        self.input = ByteBuffer()
        self.output = ByteBuffer()
    }

    private mutating func send(_ packet: Packet) throws {
        try packet.encode(into: &self.output, version: .v5)
    }

    mutating func read(_ bytes: ByteBuffer) throws {
        self.input.writeImmutableBuffer(bytes)
        while let packet = try self.input.readClientPacket() { try self.onPacket(packet) }
    }

    private mutating func onPacket(_ packet: Packet) throws {
        switch packet {
        case .publish(let message):
            switch message.qos {
            case .atMostOnce: self.taken.append(message)
            case .atLeastOnce:
                self.taken.append(message)
                try self.send(.ack(Ack(.pubAck, packetID: message.packetID)))
            case .exactlyOnce:
                if self.held.insert(message.packetID).inserted { self.taken.append(message) }
                try self.send(.ack(Ack(.pubRec, packetID: message.packetID)))
            }
        case .ack(let ack):
            switch ack.kind {
            case .pubAck, .pubComp: self.unacknowledged.removeAll { $0.packetID == ack.packetID }
            case .pubRec:
                self.released.insert(ack.packetID)
                try self.send(.ack(Ack(.pubRel, packetID: ack.packetID)))
            case .pubRel:
                self.held.remove(ack.packetID)
                try self.send(.ack(Ack(.pubComp, packetID: ack.packetID)))
            }
        default: break
        }
    }
}
