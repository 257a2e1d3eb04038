import DunlinBridgeCore
import NIOCore
import Protocol
import Testing

@Suite struct RuleOptionTests: SpliceSuite {
    @Test("topics that a bridge rule excludes are skipped in both directions, but a later rule can match them")
    func exceptionsApplyInBothDirectionsAndYieldToLaterRules() throws {
        let rig = try SpliceRig { settings, _ in
            settings.outgoing = [
                BridgeRule("a/#", except: ["a/x/#"], as: "first/#"), BridgeRule("a/#", as: "second/#"),
            ]
            settings.both = [BridgeRule("b/+/#", except: ["+/x", "b/y/#"], as: "site/+/b/#")]
        }
        for topic in ["a/1", "a/x/1", "b/x", "b/x/1", "b/y/1"] { rig.fromLocal(self.message(topic, 0, .atMostOnce)) }
        #expect(self.publishes(rig.toRemote()).map(\.topic) == ["first/1", "second/x/1", "site/x/b/1"])
        for topic in ["site/x/b", "site/x/b/1", "site/y/b/1"] { rig.fromRemote(self.message(topic, 0, .atMostOnce)) }
        #expect(self.publishes(rig.toLocal()).map(\.topic) == ["b/x/1"])
    }

    @Test(
        "a bridge rule is refused if one of its exclusion filters is invalid or lies outside the rule's filter",
        arguments: ["a#", "", "debug/#"]
    )
    func anExceptionMustBeAFilterWithinTheRule(filter: String) {
        let bridge = BridgeConfiguration(
            name: "a",
            to: ["hq"],
            clientID: "a",
            outgoing: [BridgeRule("a/#", except: [filter])]
        )
        #expect(throws: BridgeConfigurationError.self) { try bridge.validate() }
    }

    @Test(
        "a bridge rewrites a request's response topic so that the response can return through the bridge",
        arguments: [
            (true, "reply/1", "site/reply/1"), (true, "site/reply/1", "site/reply/1"), (true, "$other", "$other"),
            (false, "site/reply/1", "reply/1"), (false, "other/1", "other/1"),
        ]
    )
    func aResponseTopicIsRenamedForTheWayBack(isOutgoing: Bool, topic: String, expected: String) throws {
        let rig = try SpliceRig { settings, _ in
            (settings.outgoing, settings.incoming, settings.both) = ([], [], [BridgeRule("#", as: "site/#")])
        }
        var properties = Properties()
        properties.contentType = "text"
        properties.responseTopic = topic
        properties.correlationData = [8, 0]
        properties.userProperties = [UserProperty("a", "b")]
        let request = self.message(isOutgoing ? "a" : "site/a", 1, properties: properties)
        if isOutgoing { rig.fromLocal(request) } else { rig.fromRemote(request) }
        properties.responseTopic = expected
        #expect(self.publishes(isOutgoing ? rig.toRemote() : rig.toLocal()).map(\.properties) == [properties])
    }
}
