import DequeModule
import NIOCore
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Fingerprints of unreleased QoS 2 messages")
struct ReceiptFingerprintTests {
    private func values(_ fingerprints: ReceiptFingerprints?) -> [UInt16: UInt64] {
        Dictionary(uniqueKeysWithValues: (fingerprints?.entries ?? []).map { ($0.packetID, $0.fingerprint) })
    }

    private func receipts(_ packetIDs: some Sequence<UInt16>) -> PacketIDSet {
        var set = PacketIDSet()
        for packetID in packetIDs { _ = set.insert(packetID) }
        return set
    }

    @Test("once a reconnected client completes a new QoS 2 exchange, exchanges that it has not resumed are abandoned")
    func abandonedAfterRelease() {
        var fingerprints = ReceiptFingerprints([1: 10, 2: 20, 3: 30])
        fingerprints.onConnected()
        let releases = [fingerprints.onRelease(2)]
        let matches = [fingerprints.onPublish(3, fingerprint: 30), fingerprints.onPublish(4, fingerprint: 40)]
        #expect(releases + [fingerprints.onRelease(4)] == [false, true])
        #expect(fingerprints.unresumed == [1])
        #expect(matches + [fingerprints.onPublish(1, fingerprint: 10)] == [.same, .unknown, .abandoned])
        #expect(fingerprints.onPublish(1, fingerprint: 10) == .same)
        #expect(fingerprints.onPublish(3, fingerprint: 30) == .same)
    }

    @Test("if a client reconnects and reuses a QoS 2 identifier for a new message, its other exchanges are abandoned")
    func abandonedAfterReuse() {
        var fingerprints = ReceiptFingerprints([1: 10, 2: 20, 3: 30])
        fingerprints.onConnected()
        #expect(fingerprints.onPublish(1, fingerprint: 11) == .different)
        #expect(fingerprints.onPublish(2, fingerprint: 20) == .abandoned)
        fingerprints.onConnected()
        #expect(fingerprints.onPublish(3, fingerprint: 30) == .same)
    }

    @Test("a migrating session keeps the fingerprints of QoS 2 messages that await PUBREL")
    func migration() throws {
        var state = SessionState()
        state.fingerprints = ReceiptFingerprints([1: 7, 65_535: .max])
        var image = SessionImage.encode(state, nowMilliseconds: 0)
        let decoded = try #require(SessionImage.decode(image, subscribed: SessionState(), nowMilliseconds: 0))
        #expect(self.values(decoded.fingerprints) == [1: 7, 65_535: .max])
        image.moveWriterIndex(to: image.writerIndex - 1)
        #expect(SessionImage.decode(image, subscribed: SessionState(), nowMilliseconds: 0) == nil)
    }

    @Test(
        "the fingerprint of a received QoS 2 message is kept in storage until its PUBREL arrives",
        arguments: 1...20
    )
    func storage(seed: UInt64) {
        var random = SplitMix64(seed: seed)
        var fingerprints = ReceiptFingerprints()
        let identifiers: [UInt16] = [1, 30, 31, 32, 33, 64, 900, 65_534, 65_535]
        var expected: [UInt16: UInt64] = [:]
        var settings: [String: Stored.Setting] = [:]
        func storeChanges() {
            for group in fingerprints.takeChangedGroups() {
                switch StoredFingerprints.change(session: 7, group: group, of: fingerprints) {
                case .put(.setting(let setting)): settings[setting.name] = setting
                case .delete(.setting(let name)): settings[name] = nil
                default: Issue.record("the change is not a setting")
                }
            }
        }
        for _ in 0..<300 {
            for _ in 0..<Int.random(in: 1...4, using: &random) {
                let packetID = identifiers[Int.random(in: identifiers.indices, using: &random)]
                expected[packetID] = Bool.random(using: &random) ? random.next() : nil
                if let fingerprint = expected[packetID] {
                    _ = fingerprints.onPublish(packetID, fingerprint: fingerprint)
                } else {
                    _ = fingerprints.onRelease(packetID)
                }
            }
            storeChanges()
            var stored = StoredFingerprints()
            for setting in settings.values { stored.add(setting) }
            #expect(
                self.values(stored.take(session: 7, receipts: self.receipts(expected.keys))?.fingerprints) == expected
            )
            #expect(
                Set(settings.keys).isSubset(
                    of: fingerprints.groups.map { StoredFingerprints.name(session: 7, group: $0) }
                )
            )
            #expect(settings.values.allSatisfy { $0.isReplicated })
        }
        for packetID in expected.keys { _ = fingerprints.onRelease(packetID) }
        fingerprints.onDisconnected()
        storeChanges()
        #expect(settings.isEmpty)
    }

    @Test("QoS 2 fingerprints stored by release 0.6.0 are converted, and malformed or unused entries are deleted")
    func earlierFormat() throws {
        var stored = StoredFingerprints()
        for name in ["receipt/1/5", "receipt/1/6", "receipt/2/5", "receipt/1/g9", "receipt/x", "name"] {
            stored.add(Stored.Setting(name: name, value: "9"))
        }
        let taken = stored.take(session: 1, receipts: self.receipts([5]))
        #expect(self.values(taken?.fingerprints) == [5: 9])
        guard case .put(.setting(let setting))? = taken?.changes.first else {
            Issue.record("the group is not stored")
            return
        }
        #expect(setting == Stored.Setting(name: "receipt/1/g0", value: "00050000000000000009"))
        #expect(stored.unusedNames == ["receipt/1/5", "receipt/1/6", "receipt/2/5", "receipt/1/g9", "receipt/x"])
    }
}
