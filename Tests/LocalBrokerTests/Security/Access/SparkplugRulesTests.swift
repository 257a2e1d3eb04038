import Testing

@testable import DunlinAuth
@testable import LocalBroker

@Suite("Permissions for Sparkplug certificates")
struct SparkplugRulesTests {
    @Test("a deny rule from a login response or token hides the Sparkplug birth certificates that it matches")
    func orderedDenial() {
        let ordered = [(false, "$sparkplug/certificates/spBv1.0/lab/#"), (true, "spBv1.0/#")].map {
            OrderedRule(
                allows: $0,
                appliesToPublish: false,
                appliesToSubscribe: true,
                filter: Array($1.utf8),
                isLiteral: false,
                qos: [0, 1, 2]
            )
        }
        var rules = TopicRules(isSparkplugAware: true)
        rules.ordered = OrderedRules(ordered, clientID: "host", userName: nil)
        func certificate(_ rest: String) -> [UInt8] { Array("$sparkplug/certificates/spBv1.0/\(rest)".utf8) }
        let readable = ["lab/NBIRTH/a", "hall/NBIRTH/a"].map { certificate($0).withUnsafeBytes(rules.allowsReading) }
        #expect(readable == [false, true])
        #expect(["lab/#", "#", "hall/#"].map { rules.coverage(of: certificate($0)) } == [.nothing, .part, .full])
    }
}
