import DunlinBridgeCore
import NIOCore
import Protocol
import TestSupport
import Testing

@Suite struct SpliceFuzzTests: SpliceSuite {
    /// The rig also checks that all output is valid MQTT and that deadlines advance.
    @Test(
        "corrupt bytes from the remote broker have the same effect on a bridge however they are split into reads",
        arguments: ProtocolVersion.allCases
    )
    func corruptRemoteBytesHaveTheSameEffectHoweverTheyAreSplit(version: ProtocolVersion) throws {
        for seed: UInt64 in 0..<TestEnvironment.scaled(40, full: 600) {
            var random = SplitMix64(seed: seed)
            var bytes = SpliceRig.encode((0..<20).map { _ in self.packet(&random) }, version)
            for _ in 0..<seed % 4 {
                let index = Int.random(in: bytes.indices, using: &random)
                switch random.next() % 4 {
                case 0: bytes.remove(at: index)
                case 1: bytes.insert(contentsOf: [0xFF, 0xFF], at: index)
                default: bytes[index] = UInt8.random(in: 0...255, using: &random)
                }
            }
            let whole = try self.busyRig(version)
            whole.fromRemote(reads: [bytes[...]])
            let split = try self.busyRig(version)
            var (reads, rest) = ([ArraySlice<UInt8>](), bytes[...])
            while !rest.isEmpty {
                let length = Int.random(in: 1...24, using: &random)
                reads.append(rest.prefix(length))
                rest = rest.dropFirst(length)
            }
            split.fromRemote(reads: reads)
            // `SpliceShell` resends refused messages after each read. A resent message can therefore overtake an
            // acknowledgement that results from a later read.
            let interleaved = try self.busyRig(version)
            for read in reads { interleaved.fromRemote(bytes: read) }
            #expect(whole.ending == split.ending && whole.ending == interleaved.ending, "seed \(seed)")
            #expect(seed % 4 != 0 || whole.ending == nil, "seed \(seed)")
            let local = whole.toLocal()
            if whole.ending == nil {
                let remote = whole.toRemote()
                #expect(local == split.toLocal() && local == interleaved.toLocal(), "seed \(seed)")
                #expect(remote == split.toRemote(), "seed \(seed)")
                #expect(self.byKind(remote) == self.byKind(interleaved.toRemote()), "seed \(seed)")
            }
            var unacknowledged = Set<UInt16>(1...6)
            for case .ack(let ack) in local where ack.kind == .pubAck || ack.kind == .pubRec {
                let wasSent = unacknowledged.remove(ack.packetID) != nil
                #expect(wasSent, "seed \(seed)")
            }
            for case .publish(let publish) in local where publish.qos != .atMostOnce {
                whole.fromLocal(
                    self.ack(publish.qos == .atLeastOnce ? .pubAck : .pubRec, publish.packetID, .notAuthorized)
                )
            }
            whole.advance(.seconds(25))
            whole.stop()
            whole.advance(.seconds(1))
            #expect(whole.ending != nil, "seed \(seed)")
        }
    }

    /// Separates the PUBLISH packets from the other packets, and preserves the order within each group.
    private func byKind(_ packets: [Packet]) -> [Bool: [Packet]] {
        Dictionary(grouping: packets) { if case .publish = $0 { true } else { false } }
    }

    private func busyRig(_ version: ProtocolVersion) throws -> SpliceRig {
        let rig = try SpliceRig(version) {
            $0.stateTopic = "state"
            $1.subscribes = true
            $1.removedFilters = ["old"]
            $1.local.properties.maximumPacketSize = 40
        }
        for id: UInt16 in 1...6 { rig.fromLocal(self.message("out/a", id, id <= 3 ? .atLeastOnce : .exactlyOnce)) }
        rig.fromLocal(self.ack(.pubRel, 7))
        return rig
    }

    private func packet(_ random: inout SplitMix64) -> Packet {
        let id = UInt16.random(in: 1...8, using: &random)
        let requestID = 32_768 + id % 3
        var properties = Properties()
        if Bool.random(using: &random) {
            properties.userProperties = [UserProperty("a", "b")]
            properties.subscriptionIdentifiers = [200]
            properties.messageExpiryInterval = 5
        }
        let reason: ReasonCode = Bool.random(using: &random) ? .success : .notAuthorized
        switch random.next() % 12 {
        case 0: return self.message("commands/a", 0, .atMostOnce, properties: properties)
        case 1: return self.message("commands/b", id, size: 4 * Int(id), properties: properties)
        case 2: return self.message("commands", id, .exactlyOnce, properties: properties)
        case 3: return self.message("other", id, .exactlyOnce)
        case 4: return self.ack(.pubAck, id, reason)
        case 5: return self.ack(.pubRec, id, reason)
        case 6: return self.ack(.pubRel, id)
        case 7: return self.ack(.pubComp, id)
        case 8: return self.ack(.pubAck, requestID, reason)
        case 9: return .subAck(SubAck(packetID: requestID, reasons: [reason, reason]))
        case 10: return .unsubAck(UnsubAck(packetID: requestID, reasons: [reason]))
        default: return .pingResp
        }
    }
}
