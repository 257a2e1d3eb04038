import DunlinBridgeCore
import NIOCore
import Protocol
import Testing

@Suite struct LoopTests: SpliceSuite {
    private func problem(
        out: [BridgeRule] = [],
        in incoming: [BridgeRule] = [],
        both: [BridgeRule] = [],
        second: [BridgeRule],
        to address: String = "hq"
    ) -> String? {
        var first = BridgeConfiguration(name: "a", to: ["hq"], clientID: "a", outgoing: out, incoming: incoming)
        first.both = both
        do {
            try BridgeConfiguration.validate([
                first, BridgeConfiguration(name: "b", to: [address], clientID: "b", outgoing: second),
            ])
            return nil
        } catch {
            return error.problem
        }
    }

    @Test("bridges whose rules would forward messages in a loop are refused")
    func settingsThatCirculateMessagesAreRefused() {
        #expect(self.problem(both: ["plant/#"], second: ["plant/alarm/#"])?.contains("plant/alarm/#") == true)
        #expect(self.problem(in: [BridgeRule("site/#", as: "#")], second: [BridgeRule("a/+", as: "site/a/+")]) != nil)
        #expect(self.problem(in: ["#"], second: [BridgeRule("#", as: "site/#")]) != nil)
        #expect(
            self.problem(both: [BridgeRule("plant/#", except: ["plant/alarm/fire"])], second: ["plant/alarm/#"]) != nil
        )
    }

    @Test("bridges whose rules form no loop are accepted")
    func settingsWithoutALoopAreAccepted() {
        #expect(self.problem(out: ["plant/#"], second: ["plant/alarm/#"]) == nil)
        #expect(self.problem(both: ["plant/#"], second: ["plant/#"], to: "other") == nil)
        #expect(self.problem(in: [BridgeRule("a/#", as: "b/#")], second: ["a/#"]) == nil)
        #expect(self.problem(in: ["#"], second: [BridgeRule("a/#", as: "#")]) == nil)
        let rule = BridgeRule("plant/#", except: ["+/alarm/#"], as: "site/#")
        #expect(self.problem(both: [rule], second: [BridgeRule("plant/alarm/#", as: "site/alarm/#")]) == nil)
    }

    @Test(
        "a bridge discards messages that circulate in a loop, and reports the loop once",
        arguments: [1, 3, 200],
        [true, false]
    )
    func circulatingMessagesAreDiscardedAndReported(count: Int, isOutgoing: Bool) throws {
        let rig = try SpliceRig()
        let root = isOutgoing ? "out" : "commands"
        var circulating = (0..<count).map { Publish(topic: "\(root)/\($0)", payload: ByteBuffer(string: "x")) }
        for _ in 0..<12 {
            for publish in circulating {
                if isOutgoing { rig.fromLocal(.publish(publish)) } else { rig.fromRemote(.publish(publish)) }
            }
            circulating = self.publishes(isOutgoing ? rig.toRemote() : rig.toLocal())
            for index in circulating.indices {
                circulating[index].topic = root + circulating[index].topic.drop { $0 != "/" }
            }
        }
        #expect(circulating.isEmpty && rig.rejected == count)
        #expect(rig.notices.count { if case .loop = $0 { true } else { false } } == 1)
    }

    @Test(
        "a bridge forwards all of a client's identical messages, and adds a loop detection property only once"
    )
    func aRepeatedMessageIsTestedOnceAndNeverDiscarded() throws {
        let rig = try SpliceRig()
        for _ in 0..<1_000 { rig.fromLocal(self.message("out/a", 0, .atMostOnce)) }
        let sent = self.publishes(rig.toRemote())
        #expect(sent.count == 1_000 && sent.count { !$0.properties.userProperties.isEmpty } == 1)
    }
}
