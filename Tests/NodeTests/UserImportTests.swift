import Dunlin
import DunlinControl
import TestSupport
import Testing

@testable import DunlinAdminCommands

private let importHash = "$7$101$c2FsdHNhbHRzYWx0$" + String(repeating: "A", count: 86) + "=="

@Suite("Converting files for node user import")
struct ImportPlanTests {
    /// User `u` has the roles `r0`, `r1` and so on. A rule is a type and a filter, with `!` in front for a denial.
    private func convert(_ roles: [String]..., defaults: [String] = [], more: String = "") throws -> ImportPlan {
        let definitions = roles.enumerated().map { index, rules -> String in
            let acls = rules.map { rule -> String in
                let words = rule.drop { $0 == "!" }.split(separator: " ")
                return #"{"acltype":"\#(words[0])","topic":"\#(words[1])","allow":\#(rule.first != "!")}"#
            }
            return #"{"rolename":"r\#(index)","acls":[\#(acls.joined(separator: ","))]}"#
        }
        let granted = roles.indices.map { #"{"rolename":"r\#($0)"}"# }.joined(separator: ",")
        let access = defaults.map { #""\#($0)":true"# }.joined(separator: ",")
        return try ImportPlan.parse(
            """
            {\(more) "defaultACLAccess":{\(access)}, "clients":[{"username":"u","roles":[\(granted)]}],
             "roles":[\(definitions.joined(separator: ","))]}
            """
        )
    }

    @Test("the intersection of two imported filters matches exactly the topics that both match")
    func intersections() {
        func paths(_ levels: [String]) -> [String] {
            levels + levels.flatMap { first in levels.map { "\(first)/\($0)" } }
        }
        func matches(_ filter: String, _ topic: String) -> Bool {
            Array(filter.utf8).withUnsafeBytes { filter in
                Array(topic.utf8).withUnsafeBytes { TopicFilter.matches(filter: filter, topic: $0) }
            }
        }
        let filters = paths(["a", "", "$s", "+", "#"]).filter { ImportedFilter($0).isValid } + ["a/+/#"]
        let topics = paths(["a", "b", "", "$s"]).filter { !$0.isEmpty } + ["a/a/a"]
        for left in filters {
            for right in filters {
                let common = ImportedFilter(left).intersection(ImportedFilter(right))?.text
                let expected = topics.filter { matches(left, $0) && matches(right, $0) }
                let actual = topics.filter { topic in common.map { matches($0, topic) } ?? false }
                #expect(actual == expected, "\(left) and \(right)")
            }
        }
    }

    @Test("an imported role may read only topics for which mosquitto allowed both subscribing and receiving")
    func reading() throws {
        let rules = ["subscribePattern a/#", "publishClientReceive +/b", "publishClientSend w"]
        #expect(try self.convert(rules).roles[1].role == DirectoryRole(read: ["a/b"], write: ["w"]))
        #expect(try self.convert(rules, defaults: ["subscribe"]).roles[1].role.read == ["+/b"])
        #expect(try self.convert(rules, defaults: ["publishClientReceive"]).roles[1].role.read == ["a/#"])
        let split = try self.convert([rules[0]], [rules[1]])
        #expect(split.users[0].user.roles == ["default", "r0", "r1", "r0+r1"])
        #expect(split.roles.map(\.role.read) == [[], [], [], ["a/b"]])
    }

    @Test("a permission that repeats an earlier rule is not imported, whatever its priority", arguments: [true, false])
    func repeated(firstAllows: Bool) throws {
        let plan = try ImportPlan.parse(
            """
            {"defaultACLAccess":{}, "clients":[], "roles":[{"rolename":"r","acls":[
             {"acltype":"publishClientSend","topic":"a/b","allow":\(firstAllows),"priority":0},
             {"acltype":"publishClientSend","topic":"a/+","allow":false,"priority":5},
             {"acltype":"publishClientSend","topic":"a/b","allow":true,"priority":9}]}]}
            """
        )
        let role = try #require(plan.roles.last).role
        #expect(role.write.isEmpty || role.deny.contains("a/+"))
    }

    @Test("a mosquitto deny rule with no exact equivalent is imported as a broader rule, and the change is reported")
    func denials() throws {
        let plan = try self.convert(
            ["!subscribePattern #", "!subscribeLiteral $share/g/a", "!publishClientSend b/x#/c"],
            defaults: ["subscribe", "publishClientReceive"]
        )
        #expect(plan.roles[1].role.deny == ["a", "#", "$SYS/#", "b/#"])
        #expect(plan.notes.count { $0.hasPrefix("role 'r0'") } == 4)
    }

    @Test("an imported rule keeps the placeholders %u and %c only where mosquitto substitutes them")
    func placeholders() throws {
        let rules = [
            "publishClientSend a/%u", "publishClientSend x%c", "subscribeLiteral %u", "!publishClientSend b/%c",
        ]
        #expect(try self.convert(rules).roles[1].role == DirectoryRole(deny: ["b/+"]))
        let newer = try self.convert(rules, defaults: ["publishClientReceive"], more: #""changeIndex":1,"#)
        #expect(newer.roles[1].role == DirectoryRole(write: ["a/%u"], deny: ["b/%c"]))
    }

    @Test("imported users keep their client ID and disabled state, and a mosquitto role named anonymous is renamed")
    func clients() throws {
        let plan = try ImportPlan.parse(
            """
            {"clients":[{"username":"a","Disabled":true,"clientId":"c","encoded_password":"\(importHash)"},
                        {"username":"b","encoded_password":"$argon2id$hunter2"}],
             "groups":[{"groupname":"g","roles":[{"rolename":"anonymous"},{"rolename":"gone"}],
                        "clients":[{"username":"b"}]}],
             "roles":[{"rolename":"anonymous","allowwildcardsubs":false}]}
            """
        )
        let first = DirectoryUser(passwordHash: importHash, roles: ["default"], clientID: "c", isDisabled: true)
        let second = DirectoryUser(roles: ["default", "mosquitto-anonymous"], isDisabled: true)
        #expect(plan.users.map(\.user) == [first, second])
        #expect(plan.roles.map(\.name) == second.roles)
        #expect(!plan.notes.joined().contains("hunter2"))
    }

    @Test(
        "users are imported from mosquitto and mosquitto-go-auth password files, but plain-text passwords are omitted"
    )
    func passwords() throws {
        let plan = try ImportPlan.parse("{id}:\(importHash)\n b:PBKDF2$sha512$\(importHash.dropFirst(3))\nc:hunter2\n")
        #expect(plan.users.map(\.name) == ["{id}", "b", "c"])
        #expect(plan.users.map(\.user.passwordHash) == [importHash, importHash, nil])
    }

    @Test(
        "user import refuses an unrecognized or malformed file without quoting its contents",
        arguments: [
            "", "{}", "[]", "key: hunter2", #"{"clients":[hunter2"#, #"{"clients":[{"password":"hunter2"}]}"#,
            #"{"clients":[{"username":"a","disabled":"hunter2"}]}"#,
            #"{"clients":[{"username":"a"},{"username":"a"}]}"#,
        ]
    )
    func refused(text: String) {
        let failure = #expect(throws: ImportFailure.self) { try ImportPlan.parse(text) }
        #expect(failure?.description.contains("hunter2") == false)
    }
}

@Suite("Sending an import to a node")
struct DirectoryImporterTests {
    private final class ImportNode {
        var directory = Directory()
        var generator = SplitMix64(seed: 1)
        var batchesLeft = Int.max

        @discardableResult
        func apply(_ change: DirectoryChange) throws -> [DirectoryKey] {
            try self.directory.apply(change, now: 1, using: &self.generator)
        }

        func run(_ plan: ImportPlan, isDryRun: Bool = false) -> ImportReport {
            let destination = DirectoryImporter.Destination(
                send: { batch, isDryRun in
                    guard self.batchesLeft > 0 else { throw ImportFailure("connection lost") }
                    self.batchesLeft -= 1
                    let before = self.directory
                    try self.apply(.importBatch(batch))
                    if isDryRun { self.directory = before }
                    let skipped = DirectoryChange.importBatch(batch).keys.filter(before.hasHeld)
                    return DirectoryChangeRequest.Response(node: "n", skipped: skipped)
                },
                roles: { self.directory.roles(after: nil, limit: 100).items }
            )
            return DirectoryImporter.run(plan, into: destination, isDryRun: isDryRun)
        }
    }

    private func plan(_ names: [String], clientID: String? = nil) -> ImportPlan {
        ImportPlan(
            roles: [.init(name: "r", role: DirectoryRole(read: ["a"]))],
            users: names.map { .init(name: $0, user: DirectoryUser(roles: ["r"], clientID: clientID)) }
        )
    }

    @Test("an interrupted user import continues where it stopped when it is run again")
    func interrupted() {
        let node = ImportNode()
        let plan = self.plan((0..<10).map { "u\($0)" }, clientID: String(repeating: "/", count: 30_000))
        node.batchesLeft = 2
        let first = node.run(plan)
        #expect(!first.errors.isEmpty && (1..<10).contains(first.users.count))
        node.batchesLeft = .max
        let second = node.run(plan)
        #expect(second.errors == [] && second.skippedUsers == first.users)
        #expect(node.directory.userCount == 10)
    }

    @Test(
        "user import refuses a new user whose role already exists on the node with different rules",
        arguments: [false, true]
    )
    func differingRole(isDryRun: Bool) throws {
        let node = ImportNode()
        #expect(node.run(self.plan(["old"])).users == ["old"])
        try node.apply(.setRole(name: "r", role: DirectoryRole(read: ["#"])))
        #expect(node.run(self.plan(["old"]), isDryRun: isDryRun).errors == [])
        let report = node.run(self.plan(["old", "new"]), isDryRun: isDryRun)
        #expect(report.users == [] && report.skippedUsers == ["old"] && report.errors.count == 1)
        #expect(!node.directory.hasHeld(.user("new")))
    }

    @Test("user import reports an invalid user and continues with the others", arguments: [false, true])
    func invalidUser(isDryRun: Bool) {
        let node = ImportNode()
        let report = node.run(self.plan(["a\0", "b"]), isDryRun: isDryRun)
        #expect(report.users == ["b"] && report.errors.count == 1)
        #expect(node.directory.isEmpty == isDryRun)
    }
}
