import NIOCore
import TestSupport

@testable import DunlinBridgeCore

/// Models replicas of a local session that publish at QoS 2 to one remote session, over connections that can end at any
/// packet.
struct RecoveryOutgoingModel {
    enum Remote: CaseIterable {
        /// Delivers at PUBLISH, and ignores a PUBLISH with an unreleased identifier.
        case dunlin
        /// Delivers at PUBREL. A PUBLISH replaces the message with its identifier, and is discarded beyond the window.
        case mosquitto
    }

    struct Entry {
        var packetID: UInt16
        var message: Int
        var isReceived = false
        /// False for a message that was queued after a failover.
        var isInherited = true
    }

    struct Replica {
        var queue: [Entry] = []
        var lastPacketID: UInt16 = 0
        var peers = PeerActivity()
        var isContested = false
        var recovery = SessionRecovery(sendsExactlyOnce: true, packetIDMax: RecoveryOutgoingModel.packetIDMax)

        /// Returns the replica as a new process would load it from storage.
        func loaded(peers: PeerActivity) -> Replica {
            Replica(queue: self.queue, lastPacketID: self.lastPacketID, peers: peers, isContested: self.isContested)
        }

        var local: SessionRecovery.LocalState {
            let head = self.queue.prefix(self.queue.count(where: \.isReceived) + RecoveryOutgoingModel.window)
            return .init(
                isPaired: true,
                packetIDs: head.filter(\.isInherited).map(\.packetID),
                hasDropped: false,
                isContested: self.isContested
            )
        }
    }

    static let packetIDMax: UInt16 = 15
    static let window = 3

    var refusesSweeps = false
    private let remote: Remote
    private let recovers: Bool
    private var generator: SplitMix64
    private var held: [UInt16: Int] = [:]
    private(set) var now = NIODeadline.uptimeNanoseconds(0)
    private(set) var published = 0
    private(set) var delivered: [Int] = []

    init(_ remote: Remote, seed: UInt64, recovers: Bool = true) {
        self.remote = remote
        self.recovers = recovers
        self.generator = SplitMix64(seed: seed)
    }

    var lost: Set<Int> { Set(0..<self.published).subtracting(self.delivered) }

    mutating func random(below limit: Int) -> Int { Int.random(in: 0..<limit, using: &self.generator) }

    mutating func publish(at replica: inout Replica) {
        for _ in 0..<self.random(below: 6) {
            Self.enqueue(self.published, at: &replica)
            self.published += 1
        }
    }

    static func enqueue(_ message: Int, at replica: inout Replica) {
        replica.lastPacketID = replica.lastPacketID % Self.packetIDMax + 1
        replica.queue.append(
            Entry(packetID: replica.lastPacketID, message: message, isInherited: !replica.peers.isTakeover)
        )
    }

    mutating func connectBriefly(_ replica: inout Replica) { self.connect(&replica, steps: self.random(below: 60)) }

    /// Runs a connection until the queue is empty or `steps` packets have arrived. Returns whether it could publish.
    ///
    /// - Parameter change: a poll result that arrives during the connection.
    @discardableResult
    mutating func connect(_ replica: inout Replica, steps: Int = .max, change: PeerActivity? = nil) -> Bool {
        self.now = self.now + .seconds(1)
        var sweep = replica.recovery.onConnected(
            isSessionPresent: true,
            local: replica.local,
            peers: replica.peers,
            now: self.now
        )
        if !self.recovers { sweep = nil }
        if self.refusesSweeps, sweep != nil {
            replica.recovery.onDisconnected(sweep: sweep, lastHeard: self.now)
            return false
        }
        var fallback = self.recovers ? replica.recovery.fallback : QoSFallback()
        var lowered: Set<UInt16> = []
        let changeStep = change == nil ? 0 : 1 + self.random(below: 60)
        // A request without a message is a PUBREL.
        var requests: [(packetID: UInt16, message: Int?)] = []
        var acknowledgements: [(packetID: UInt16, isComplete: Bool)] = []
        var bytes = ByteBuffer()
        sweep?.write(into: &bytes)
        while let packet = bytes.readInteger(as: UInt32.self) { requests.append((UInt16(packet & 0xFFFF), nil)) }
        var sent = 0
        var step = 0
        // Keep running until the PUBREL sweep has had a response. A sweep without one would mean that the remote broker
        // refuses sweeps, which is tested separately.
        while step < steps || sweep?.hasResponse == false {
            step += 1
            if let change, step == changeStep {
                replica.peers = change
                fallback.isWanted = replica.recovery.doubt(peers: change) != nil
            }
            if sweep?.isFinished != false {
                replica.isContested = replica.recovery.isContested(peers: replica.peers, lastHeard: self.now)
            }
            while sweep?.isFinished != false, sent < min(Self.window, replica.queue.count) {
                let entry = replica.queue[sent]
                if replica.queue.prefix(sent).contains(where: { $0.packetID == entry.packetID }) { break }
                if !entry.isReceived {
                    guard let lowers = fallback.lowers(entry.packetID, isIdle: sent == 0) else { break }
                    fallback.onSent(entry.packetID)
                    if lowers { lowered.insert(entry.packetID) }
                }
                requests.append((entry.packetID, entry.isReceived ? nil : entry.message))
                sent += 1
            }
            if requests.isEmpty, acknowledgements.isEmpty { break }
            if acknowledgements.isEmpty || !requests.isEmpty && self.random(below: 2) == 0 {
                let request = requests.removeFirst()
                if let message = request.message, lowered.remove(request.packetID) != nil {
                    self.delivered.append(message)
                    acknowledgements.append((request.packetID, true))
                    continue
                }
                self.receive(request.message, packetID: request.packetID)
                acknowledgements.append((request.packetID, request.message == nil))
                continue
            }
            let acknowledgement = acknowledgements.removeFirst()
            if acknowledgement.isComplete, sweep?.onComplete(acknowledgement.packetID) == true { continue }
            guard let index = replica.queue.firstIndex(where: { $0.packetID == acknowledgement.packetID }) else {
                continue
            }
            if acknowledgement.isComplete {
                replica.queue.remove(at: index)
                sent -= 1
            } else {
                replica.queue[index].isReceived = true
                requests.append((acknowledgement.packetID, nil))
            }
        }
        replica.recovery.onDisconnected(sweep: sweep, lastHeard: self.now)
        return sweep?.isFinished != false
    }

    private mutating func receive(_ message: Int?, packetID: UInt16) {
        switch (self.remote, message) {
        case (.dunlin, let message?):
            if self.held.updateValue(message, forKey: packetID) == nil { self.delivered.append(message) }
        case (.dunlin, nil):
            self.held[packetID] = nil
        case (.mosquitto, let message?):
            if self.held[packetID] != nil || self.held.count < Self.window { self.held[packetID] = message }
        case (.mosquitto, nil):
            if let message = self.held.removeValue(forKey: packetID) { self.delivered.append(message) }
        }
    }
}
