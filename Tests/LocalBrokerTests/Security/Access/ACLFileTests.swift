import Testing

@testable import DunlinFiles
@testable import LocalBroker

@Suite("Rules of an ACL file")
struct ACLFileTests {
    private func rules(
        _ text: String,
        client: String = "c1",
        user: String? = nil,
        grant: TopicGrant? = nil
    ) throws -> TopicRules {
        try ACLFile(text).rules(clientID: client, userName: user, grant: grant)
    }

    private func publishes(_ rules: TopicRules, _ topic: String) -> Bool {
        Array(topic.utf8).withUnsafeBytes { rules.allowsPublish(to: $0) }
    }

    private func subscribes(_ rules: TopicRules, _ filter: String) -> Bool {
        rules.coverage(of: Array(filter.utf8)) == .full
    }

    @Test(
        "the ACL can partly allow an ordinary subscription, but denies a shared one unless it is fully allowed",
        arguments: [
            ("plant/a/+", TopicRules.Coverage.full), ("#", .part), ("+/a", .part), ("plant/#", .part),
            ("plant/safe/+", .nothing), ("office/#", .nothing), ("$SYS/#", .nothing), ("$share/g/plant/a", .full),
            ("$share/g/#", .nothing),
        ]
    )
    func coverage(filter: String, expected: TopicRules.Coverage) throws {
        let rules = try self.rules("topic read plant/#\ntopic deny plant/safe/#")
        #expect(rules.coverage(of: Array(filter.utf8)) == expected)
    }

    @Test("an ACL file without rules denies publishing and subscribing")
    func empty() throws {
        let rules = try self.rules("# nothing\n\n")
        #expect(!self.publishes(rules, "a"))
        #expect(!self.subscribes(rules, "a"))
    }

    @Test("an ACL 'read' rule permits subscribing, a 'write' rule permits publishing, and the default permits both")
    func permissions() throws {
        let rules = try self.rules("topic read r/#\ntopic write w/#\ntopic readwrite b/#\ntopic c/#\n")
        #expect([("r/a"), ("w/a"), ("b/a"), ("c/a")].map { self.publishes(rules, $0) } == [false, true, true, true])
        #expect([("r/a"), ("w/a"), ("b/a"), ("c/a")].map { self.subscribes(rules, $0) } == [true, false, true, true])
    }

    @Test("ACL rules before the first section apply only to clients without a user name")
    func sections() throws {
        let text = "topic a\nuser alice\ntopic b\nclientid c1\ntopic c\nuser bob\ntopic d\n"
        func topics(_ user: String?, _ client: String) throws -> [String] {
            let rules = try self.rules(text, client: client, user: user)
            return ["a", "b", "c", "d"].filter { self.publishes(rules, $0) }
        }
        #expect(try topics(nil, "c9") == ["a"])
        #expect(try topics("alice", "c9") == ["b"])
        #expect(try topics("alice", "c1") == ["b", "c"])
        #expect(try topics(nil, "c1") == ["a", "c"])
        #expect(try topics("bob", "c9") == ["d"])
        #expect(try topics("eve", "c9") == [])
    }

    @Test("an ACL deny rule overrides an allow rule, whether it comes before or after it")
    func deny() throws {
        for text in ["topic a/#\ntopic deny a/b/#\n", "topic deny a/b/#\ntopic a/#\n"] {
            let rules = try self.rules(text)
            #expect(self.publishes(rules, "a/c"))
            #expect(!self.publishes(rules, "a/b"))
            #expect(!self.publishes(rules, "a/b/c"))
            #expect(self.subscribes(rules, "a/c/#"))
            #expect(!self.subscribes(rules, "a/b/c"))
            #expect(!self.subscribes(rules, "a/#"))
            #expect(!self.subscribes(rules, "a/+"))
        }
    }

    @Test("the ACL fully allows a subscription only if it allows every topic that the filter matches")
    func covered() throws {
        let rules = try self.rules("topic read a/+\n")
        #expect(self.subscribes(rules, "a/b"))
        #expect(self.subscribes(rules, "a/+"))
        #expect(!self.subscribes(rules, "a/#"))
        #expect(!self.subscribes(rules, "#"))
        #expect(!self.subscribes(rules, "+/b"))
    }

    @Test("a rule for $share is ignored with a warning", arguments: ["topic read", "pattern", "topic deny"])
    func shareRule(start: String) throws {
        let file = try ACLFile("topic read a\n\(start) $share/g/#\n")
        let rules = file.rules(clientID: "c", userName: nil, grant: nil)
        #expect(self.subscribes(rules, "$share/g/a") && !self.subscribes(rules, "$share/g/b"))
        #expect(file.warnings.map { $0.hasPrefix("line 2 is ignored") } == [true])
    }

    @Test("a shared subscription is authorized by the filter after the group name")
    func shared() throws {
        let rules = try self.rules("topic read a/#\n")
        #expect(self.subscribes(rules, "$share/g/a/b"))
        #expect(!self.subscribes(rules, "$share/g/b"))
        #expect(!self.subscribes(rules, "$share/a/b"))
    }

    @Test("an ACL pattern applies to every client, with the client's user name and ID substituted")
    func patterns() throws {
        let text = "user alice\npattern write %u/%c/x%c\npattern read all/#\n"
        let rules = try self.rules(text, client: "c1", user: "alice")
        #expect(self.publishes(rules, "alice/c1/xc1"))
        #expect(!self.publishes(rules, "alice/c2/xc2"))
        let bob = try self.rules(text, client: "c2", user: "bob")
        #expect(self.publishes(bob, "bob/c2/xc2"))
        #expect(self.subscribes(bob, "all/a"))
    }

    @Test(
        "an ACL pattern grants nothing if the substituted name is empty or contains a wildcard or slash",
        arguments: ["+", "#", "a/b", "a+", "/", ""]
    )
    func reaching(name: String) throws {
        let rules = try self.rules("pattern d/%c/#\npattern u/%u\n", client: name, user: name)
        for topic in ["d/a/b", "d/a", "d//x", "d/+/b", "u/a", "u/a/b", "d/\(name)", "u/\(name)"] {
            #expect(!self.publishes(rules, topic))
        }
        #expect(!self.subscribes(rules, "d/+/#"))
        #expect(!self.subscribes(rules, "d/\(name)/#"))
    }

    @Test("a client ID that begins with $ gains no access to $SYS through an ACL pattern")
    func dollar() throws {
        let rules = try self.rules("pattern %c/#\npattern a/%c\n", client: "$SYS")
        #expect(!self.subscribes(rules, "$SYS/#"))
        #expect(self.publishes(rules, "a/$SYS"))
    }

    @Test("an ACL pattern with %u grants nothing to a client without a user name")
    func noUser() throws {
        let rules = try self.rules("pattern u/%u\npattern x%u/a\n")
        #expect(!self.publishes(rules, "u/"))
        #expect(!self.publishes(rules, "x/a"))
    }

    @Test("if a client ID cannot be substituted safely into an ACL deny pattern, %c matches any topic level")
    func denyingPattern() throws {
        let text = "pattern a/#\npattern deny a/%c/secret\n"
        let rules = try self.rules(text, client: "c1")
        #expect(!self.publishes(rules, "a/c1/secret"))
        #expect(self.publishes(rules, "a/c2/secret"))
        let other = try self.rules(text, client: "c/1")
        #expect(!self.publishes(other, "a/c/secret"))
        #expect(!self.publishes(other, "a/c2/secret"))
        #expect(self.publishes(other, "a/c2/open"))
    }

    @Test("an ACL rule that begins with a wildcard does not match topics that begin with $")
    func system() throws {
        let rules = try self.rules("topic #\n")
        #expect(!self.subscribes(rules, "$SYS/#"))
        #expect(self.subscribes(rules, "#"))
        #expect(try self.subscribes(self.rules("topic read $SYS/#\n"), "$SYS/broker/+"))
    }

    @Test("filters and user names in an ACL file may contain spaces")
    func spaces() throws {
        for blank in [" ", "\t", "\u{A0}"] {
            let text = "user two words\(blank)\n  topic\tread \(blank)living room/+\(blank)\n"
            #expect(self.subscribes(try self.rules(text, user: "two words"), "living room/lamp"))
        }
    }

    @Test("a filter in an ACL file may contain a non-breaking space")
    func blankInFilter() throws {
        #expect(self.subscribes(try self.rules("topic Raum\u{A0}1/#\n"), "Raum\u{A0}1/lamp"))
    }

    @Test("a misspelled permission in an ACL file is reported with its line and the valid permissions")
    func misspelt() {
        #expect {
            try ACLFile("topic #\ntopic dney secret/#\n")
        } throws: { error in
            ["line 2", "'dney'", "'deny'", "spaces"].allSatisfy { "\(error)".contains($0) }
        }
    }

    @Test("the ACL line 'topic write read' grants write permission on the topic named 'read'")
    func permissionAsFilter() throws {
        let rules = try self.rules("topic write read\n")
        #expect(self.publishes(rules, "read"))
        #expect(!self.subscribes(rules, "read"))
    }

    @Test("permissions granted to a client at login replace the ACL file's allow rules, but not its deny rules")
    func grant() throws {
        let text = "topic a/#\npattern deny d/#\n"
        let grant = TopicGrant(publish: ["d/#", "p/%c/#"], subscribe: ["s/%u"])
        let rules = try self.rules(text, client: "c1", user: "alice", grant: grant)
        #expect(!self.publishes(rules, "a/x"))
        #expect(!self.publishes(rules, "d/x"))
        #expect(self.publishes(rules, "p/c1/x"))
        #expect(self.subscribes(rules, "s/alice"))
        #expect(!self.subscribes(rules, "p/c1/x"))
    }

    @Test(
        "an invalid line in an ACL file is reported with its line number",
        arguments: [
            "topik a", "topic", "topic read a/#/b", "pattern", "pattern %c/#/a", "user", "clientid",
            "pattern a+/%c", "topic dney a/#", "topic living room/+", "topic deny", "topic read", "pattern dney a/%c",
            "pattern write",
        ]
    )
    func wrongLine(line: String) {
        #expect { try ACLFile("# one\ntopic a\n\(line)\ntopic b\n") } throws: { ($0 as? AccessFileError)?.line == 3 }
    }
}
