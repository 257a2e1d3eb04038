import Protocol
import TestSupport
import Testing

/// An input is one byte that selects the version and the sender, followed by a packet.
@Suite("Fuzz target for MQTT packets")
struct MQTTFuzzTarget: FuzzTarget {
    private static let modes: [(version: ProtocolVersion, sender: Sender)] = [
        (.v31, .client), (.v31, .server), (.v311, .client), (.v311, .server), (.v5, .client), (.v5, .server),
    ]

    @Test("the MQTT packet fuzz target passes on its seeds and regression inputs")
    func corpus() throws { try Self.checkCorpus() }

    static func seeds() throws -> [[UInt8]] {
        var generator = PacketGenerator(seed: 1)
        var seeds: [[UInt8]] = []
        for (index, mode) in Self.modes.enumerated() {
            var packets = GoldenPacket.all.filter { $0.version == mode.version && $0.sender == mode.sender }.map(
                \.input
            )
            for _ in 0..<20 {
                packets.append(try encode(generator.packet(mode.version, from: mode.sender), mode.version))
            }
            for packet in packets { seeds.append([UInt8(index)] + packet) }
        }
        return seeds
    }

    static func run(_ input: [UInt8]) throws -> Bool {
        guard let selector = input.first else { return false }
        let (version, sender) = Self.modes[Int(selector) % Self.modes.count]
        let packet = Array(input.dropFirst())
        if let rule = Invariants.broken(by: packet, version, from: sender) { throw FuzzFailure(rule) }
        guard let frame = try? scan(packet) else { return false }
        let error = outcome { () throws(ProtocolError) in try decode(packet, version, from: sender) }.error
        if sender == .client {
            let view = outcome { () throws(ProtocolError) in try Self.readAsBroker(frame, packet, version) }
            try Self.require(view.error?.reason == error?.reason, "the view and the decoder disagree")
        }
        return error == nil
    }

    /// Reads a client's packet in place if its type has a view.
    private static func readAsBroker(_ frame: Frame, _ input: [UInt8], _ version: ProtocolVersion) throws(ProtocolError)
    {
        switch frame.type {
        case .publish: _ = try PublishView(frame: frame, in: input.span.bytes, version: version)
        case .pubAck, .pubRec, .pubRel, .pubComp: _ = try AckView(frame: frame, in: input.span.bytes, version: version)
        case .subscribe: _ = try SubscribeView(frame: frame, in: input.span.bytes, version: version)
        case .unsubscribe: _ = try UnsubscribeView(frame: frame, in: input.span.bytes, version: version)
        default: _ = try decode(input, version)
        }
    }
}
