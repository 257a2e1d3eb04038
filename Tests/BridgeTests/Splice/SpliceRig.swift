import DunlinBridgeCore
import NIOCore
import Protocol
import Testing

/// Drives a splice in virtual time and decodes its output strictly.
final class SpliceRig {
    let plan: BridgePlan
    var setup: SpliceSetup
    var splice: Splice
    var now = NIODeadline.uptimeNanoseconds(1_000_000_000)
    var completesWrites = true
    var pendingWrites = 0
    var sent = 0
    var received = 0
    var rejected = 0
    var notices: [SpliceNotice] = []
    /// The notices about retained messages, which most tests ignore.
    var retainedNotices: [SpliceNotice] = []
    var deadLetters: [UInt16] = []
    var socket: SocketState?
    private var inFlight: [UInt16: Publish] = [:]
    private var defersRetries = false
    private var deferredRetries: [[UInt16]] = []
    private var localPackets: [Packet] = []
    private var remotePackets: [Packet] = []

    /// - Parameters:
    ///   - starts: whether to respond to the first local ping and discard the output so far.
    ///   - fetchesRetained: whether a resumed connection subscribes again for the remote's retained messages.
    init(
        _ version: ProtocolVersion = .v5,
        starts: Bool = true,
        fetchesRetained: Bool = false,
        _ adjust: (inout BridgeConfiguration, inout SpliceSetup) -> Void = { _, _ in }
    ) throws {
        var configuration = BridgeConfiguration(
            name: "test",
            to: ["mqtt://127.0.0.1"],
            clientID: "gateway",
            outgoing: [BridgeRule("out/#", as: "site/#", qos: .exactlyOnce)],
            incoming: [BridgeRule("commands/#", as: "in/#", qos: .exactlyOnce)]
        )
        configuration.keepAlive = .zero
        let accepted = ConnAck(sessionPresent: true, reason: .success)
        var setup = SpliceSetup(version: version, remote: accepted, local: accepted)
        setup.subscribes = false
        adjust(&configuration, &setup)
        var plan = try BridgePlan(configuration)
        if !fetchesRetained { plan.limits.hasRetained = false }
        self.plan = plan
        self.setup = setup
        self.splice = Splice(plan: self.plan, setup: setup, memory: SpliceMemory(salt: 7), now: self.now)
        self.collect()
        if starts { self.start() }
    }

    var ending: SpliceEnding? { self.splice.ending }

    func reconnect() {
        self.splice = Splice(plan: self.plan, setup: self.setup, memory: self.splice.memory, now: self.now)
        self.start()
    }

    func setHealth(_ payloads: String...) {
        self.splice.setHealth(payloads.map { Array($0.utf8) }, now: self.now)
        self.collect()
    }

    func fromLocal(_ packets: Packet...) {
        for case .publish(let publish) in packets { self.inFlight[publish.packetID] = publish }
        self.splice.onLocalBytes(ByteBuffer(bytes: Self.encode(packets, .v5)), now: self.now)
        self.collect()
    }

    func fromRemote(_ packets: Packet...) {
        self.fromRemote(bytes: Self.encode(packets, self.setup.version))
    }

    func fromRemote(bytes: some Sequence<UInt8>) {
        self.splice.onRemoteBytes(ByteBuffer(bytes: bytes), now: self.now)
        self.collect()
    }

    func progressFromRemote() {
        if self.splice.onRemoteProgress(now: self.now) { self.collect() }
    }

    /// Delivers several reads before the local broker responds to any request for a retry that they cause.
    func fromRemote(reads: [ArraySlice<UInt8>]) {
        self.defersRetries = true
        for bytes in reads { self.fromRemote(bytes: bytes) }
        self.defersRetries = false
        for ids in exchange(&self.deferredRetries, with: []) { self.retry(ids) }
        self.collect()
    }

    func toLocal() -> [Packet] { exchange(&self.localPackets, with: []) }
    func toRemote() -> [Packet] { exchange(&self.remotePackets, with: []) }

    func setWritable(local: Bool = true, remote: Bool = true) {
        self.splice.onWritability(local: local, remote: remote, now: self.now)
        self.collect()
    }

    func stop(handoffTime: String? = nil) {
        self.splice.stop(handoffTime: handoffTime, now: self.now)
        self.collect()
    }

    /// Calls the splice only at the deadlines that it requests.
    func advance(_ amount: TimeAmount) {
        let end = self.now + amount
        while let deadline = self.splice.deadline, deadline <= end {
            self.now = max(self.now, deadline)
            self.splice.onDeadline(now: self.now) { self.socket }
            self.collect()
            if let next = self.splice.deadline, next <= self.now {
                Issue.record("the deadline did not advance")
                break
            }
        }
        self.now = end
    }

    func completeWrite() {
        self.pendingWrites -= 1
        if self.splice.onRemoteWritten(now: self.now), !self.completesWrites { self.collect() }
    }

    static func encode(_ packets: [Packet], _ version: ProtocolVersion) -> [UInt8] {
        var buffer = ByteBuffer()
        do {
            for packet in packets { try packet.encode(into: &buffer, version: version) }
        } catch {
            Issue.record(error)
        }
        return Array(buffer: buffer)
    }

    private func start() {
        self.fromLocal(.pingResp)
        self.localPackets = []
        self.remotePackets = []
        self.notices = []
    }

    /// Handles the splice's notices as `SpliceShell` does.
    private func handleNotices() {
        for notice in self.splice.takeNotices() {
            switch notice {
            case .deadLetter(let ack, _):
                self.deadLetters.append(ack.packetID)
                self.localPackets.append(.ack(ack))
            case .retry(let ids):
                if self.defersRetries { self.deferredRetries.append(ids) } else { self.retry(ids) }
            case .retainedRequested, .retainedReceived, .retainedConfirmed:
                self.retainedNotices.append(notice)
            default:
                self.notices.append(notice)
            }
        }
    }

    private func retry(_ ids: [UInt16]) {
        let packets = ids.compactMap { self.inFlight[$0].map(Packet.publish) }
        self.splice.onRetry(ByteBuffer(bytes: Self.encode(packets, .v5)), now: self.now)
        self.handleNotices()
    }

    private func collect() {
        self.handleNotices()
        self.localPackets += Self.decode(self.splice.takeLocalOutput() ?? ByteBuffer(), .v5)
        var output = ByteBuffer()
        while let piece = self.splice.takeRemoteOutput() {
            output.writeImmutableBuffer(piece)
            self.pendingWrites += 1
            if self.completesWrites { self.completeWrite() }
        }
        self.remotePackets += Self.decode(output, self.setup.version)
        let counts = self.splice.takeCounts()
        self.sent += counts.sent
        self.received += counts.received
        self.rejected += counts.rejected
        self.handleNotices()
    }

    private static func decode(_ buffer: ByteBuffer, _ version: ProtocolVersion) -> [Packet] {
        let bytes = buffer.readableBytesSpan
        var packets: [Packet] = []
        var offset = 0
        do {
            while let frame = try FrameScanner.next(in: bytes, from: offset, maximumPacketSize: .max) {
                packets.append(try PacketDecoder.decode(frame, in: bytes, version: version))
                offset = frame.end
            }
        } catch {
            Issue.record(error)
        }
        if offset != buffer.readableBytes { Issue.record("the output ends within a packet") }
        return packets
    }
}

/// Packet constructors for the splice's test suites.
protocol SpliceSuite {}

extension SpliceSuite {
    func message(
        _ topic: String,
        _ id: UInt16,
        _ qos: QoS = .atLeastOnce,
        size: Int = 1,
        retain: Bool = false,
        dup: Bool = false,
        properties: Properties = Properties()
    ) -> Packet {
        let payload = ByteBuffer(repeating: 0x78, count: size)
        return .publish(
            Publish(
                topic: topic,
                payload: payload,
                qos: qos,
                retain: retain,
                dup: dup,
                packetID: id,
                properties: properties
            )
        )
    }

    func publishes(_ packets: [Packet]) -> [Publish] {
        packets.compactMap { if case .publish(let publish) = $0 { publish } else { nil } }
    }

    func ack(_ kind: AckKind, _ id: UInt16, _ reason: ReasonCode = .success) -> Packet {
        .ack(Ack(kind, packetID: id, reason: reason))
    }
}
