package import Cluster
import DunlinClusterCore
package import Gossip
import Support

/// Asks whether all members have the same data. `node check --json` prints the response, which
/// docs/reference/admin-commands.md describes.
package struct CheckRequest: ControlRequest {
    package static let command = "check"

    /// The number of items that passed the check, and the total.
    package struct Tally: Codable, Equatable, Sendable {
        package var good: Int
        package var all: Int
    }

    package struct Difference: Codable, Equatable, Sendable {
        package enum Kind: String, Codable, CaseIterable, Sendable {
            case rejected, dead
            case unresponsive = "silent"
            case unlinked, unknown, link, behind, table, retained, clock, backup, replicas,
                backlog, bridge, files, directory, sessions
        }

        package var kind: Kind
        /// The node that has the difference.
        package var node: String
        /// The other member that is concerned.
        package var other: String?
        /// Describes the difference.
        package var message: String
        /// The state of a subscription table's replica. `otherTable` is the state of the original, which it should
        /// equal.
        package var table: LinksSection.Table?
        package var otherTable: LinksSection.Table?

        package enum CodingKeys: String, CodingKey {
            case kind, node, other, message, table
            case otherTable = "other_table"
        }
    }

    package struct Response: Codable, Equatable, Sendable {
        /// The node that was asked.
        package var node: String
        package var isEqual: Bool
        package var members: Tally
        package var links: Tally
        package var tables: Tally
        package var retained: Tally
        package var retainedMessages: UInt64
        /// The first `differencesMax` differences.
        package var differences: [Difference]
        package var differencesCount: Int
        /// The active alerts, which do not affect `isEqual`.
        package var alerts: [Alert]?
        /// The settings that differ between nodes. They do not affect `isEqual`, because a setting is changed on one
        /// node at a time.
        package var settings: [String]?
        /// Warnings about the hosts' file systems and `keepalived.conf`. They do not affect `isEqual`.
        package var warnings: [String]?
        /// True while the node does not accept clients yet, or has not found the nodes that it was told to join.
        /// Otherwise nil. It does not affect `isEqual`.
        package var isJoining: Bool?

        package enum CodingKeys: String, CodingKey {
            case node
            case isEqual = "equal"
            case isJoining = "joining"
            case members, links, tables, retained
            case retainedMessages = "retained_messages"
            case differences, alerts, settings, warnings
            case differencesCount = "differences_count"
        }
    }

    /// The maximum number of differences listed. Further ones are only counted.
    package static let differencesMax = 500

    /// True if a node without clustering should report its alerts instead of an error.
    package var standalone: Bool?

    package init(standalone: Bool? = nil) {
        self.standalone = standalone
    }
}

extension CheckRequest.Response {
    /// - Parameter members: All gossip members. Nodes without links cannot be queried.
    /// - Parameter dead: The failed members that are not replaced.
    /// - Parameter isRejected: Whether a key mismatch prevents the node from joining its cluster.
    package init(node: String, _ check: ClusterCheck, members: [Member], dead: [String] = [], isRejected: Bool = false)
    {
        let withoutLinks = members.filter(\.isDunlinWithoutLinks).map { member in
            CheckFinding.unlinked(member.name, reason: LinksSection.linkPortIsOff)
        }
        // A member that died during the check has already been counted.
        let missing: [CheckFinding] = dead.filter { !check.includes($0) }.map { CheckFinding.dead($0) }
        let rejection: [CheckFinding] = isRejected ? [.rejected(node)] : []
        let findings: [CheckFinding] = rejection + missing + withoutLinks + check.findings
        let tallies = check.tallies
        self.node = node
        // If the node has just stopped, even its own report is missing.
        self.isEqual = findings.isEmpty && tallies.members.good > 0
        self.members = CheckRequest.Tally(tallies.members, andBad: missing.count + withoutLinks.count)
        self.links = CheckRequest.Tally(tallies.links)
        self.tables = CheckRequest.Tally(tallies.replicas)
        self.retained = CheckRequest.Tally(tallies.retained)
        self.retainedMessages = check.retainedCount
        self.differences = findings.prefix(CheckRequest.differencesMax).map {
            CheckRequest.Difference($0, queriedNode: node)
        }
        self.differencesCount = findings.count
    }

    /// The result for a node without clustering, which cannot differ from any other.
    package init(standalone status: StatusRequest.Response, alerts: [Alert]) {
        self.init(node: status.node.name, ClusterCheck(), members: [])
        self.isEqual = true
        self.members = CheckRequest.Tally(good: 1, all: 1)
        self.retained = self.members
        self.retainedMessages = UInt64(clamping: status.broker.retainedMessages)
        self.alerts = alerts
    }

    /// Adds differences that were found outside `ClusterCheck`.
    package mutating func add(_ differences: [CheckRequest.Difference]) {
        self.isEqual = self.isEqual && differences.isEmpty
        self.differences += differences.prefix(CheckRequest.differencesMax - self.differences.count)
        self.differencesCount += differences.count
    }

    /// The text for a terminal. It is escaped, because parts come from other nodes.
    package var text: String {
        var text: String = self.comparisonText
        if let settings: [String] = self.settings, !settings.isEmpty {
            text += "\nThese settings should be equal:\n" + settings.map { "\($0.escaped)\n" }.joined()
            text += "  Copy them with \"\(ProgramName.current) invite\" and \"\(ProgramName.current) join --force\".\n"
        }
        for warning in self.warnings ?? [] { text += "\nWarning: \(warning.escaped)\n" }
        guard let alerts: [Alert] = self.alerts, !alerts.isEmpty else { return text }
        return text + "\nAlerts:\n" + alerts.map { $0.text }.joined()
    }

    private var comparisonText: String {
        let counts = TextTable.render([
            ["members", "\(self.members.text) responded"],
            ["links", "\(self.links.text) are open"],
            ["tables", "\(self.tables.text) subscription table replicas match"],
            [
                "retained",
                "\(self.retained.text) nodes have the same \(self.retainedMessages) message\(self.retainedMessages == 1 ? "" : "s")",
            ],
        ])
        guard !self.isEqual else {
            return counts + "\nNo differences found\(self.settings?.isEmpty == false ? " in the data" : "").\n"
        }
        let parts = CheckRequest.Difference.Kind.allCases.map { kind in
            let messages = self.differences.filter { $0.kind == kind }.map { "\n\($0.message.escaped)" }
            return messages.isEmpty ? "" : messages.joined() + "\n  \(kind.advice)\n"
        }
        let omitted = self.differencesCount - self.differences.count
        return counts + parts.joined() + (omitted > 0 ? "\nand \(omitted) more\n" : "")
    }
}

extension CheckRequest.Tally {
    fileprivate init(_ tally: ClusterCheck.Tally, andBad bad: Int = 0) {
        self.good = tally.good
        self.all = tally.all + bad
    }

    fileprivate var text: String { "\(self.good) of \(self.all)" }
}

extension CheckRequest.Difference {
    private init(_ kind: Kind, at node: String, with other: String? = nil, _ message: String) {
        self.kind = kind
        self.node = node
        self.other = other
        self.message = message
    }

    /// - Parameter queriedNode: the node that was asked, whose members and links were checked.
    fileprivate init(_ finding: CheckFinding, queriedNode: String) {
        switch finding {
        case .rejected(let name):
            self.init(.rejected, at: name, "\(name.nodeDisplayName) cannot join because its cluster key does not match")
        case .dead(let name):
            self.init(.dead, at: name, "\(name.nodeDisplayName) is dead or unreachable")
        case .unresponsive(let name):
            self.init(.unresponsive, at: name, "\(name.nodeDisplayName) did not respond")
        case .unlinked(let name, let reason):
            let why = reason.map { ": \($0)" } ?? ""
            self.init(
                .unlinked,
                at: name,
                with: queriedNode,
                "\(name.nodeDisplayName) cannot be checked because \(queriedNode) has no link to it\(why)"
            )
        case .unknownMember(let name, let holder):
            self.init(
                .unknown,
                at: queriedNode,
                with: name,
                "member \(name.nodeDisplayName) is known to \(holder.nodeDisplayName) but not to \(queriedNode)"
            )
        case .unknown(let name, let holder):
            self.init(
                .unknown,
                at: holder,
                with: name,
                "member \(name.nodeDisplayName) is not known to \(holder.nodeDisplayName)"
            )
        case .otherEpoch(let name, let holder, let epoch):
            let message = "\(holder.nodeDisplayName) has a different boot epoch for \(name.nodeDisplayName): \(epoch)"
            self.init(.unknown, at: holder, with: name, message)
        case .clock(let name, let lead, let other):
            let message =
                """
                the clock of \(name.nodeDisplayName) is \(PeerClock.describe(lead: lead)), compared with \
                \(other.nodeDisplayName)
                """
            self.init(.clock, at: name, with: other, message)
        case .linkDown(let initiator, let acceptor, let reason):
            let why = reason.isEmpty ? "" : ": \(reason)"
            self.init(
                .link,
                at: initiator,
                with: acceptor,
                "the link from \(initiator.nodeDisplayName) to \(acceptor.nodeDisplayName) is down\(why)"
            )
        case .table(let source, let holder, let replica, let own):
            self.init(replica, of: source, at: holder, insteadOf: own)
        case .retained(let holder, let count, let buckets, let other, let otherCount):
            let message =
                """
                retained messages differ between \(holder.nodeDisplayName) (\(count) messages) and \
                \(other.nodeDisplayName) (\(otherCount) messages) in \(buckets) of \(LinkProtocol.retainedBuckets) \
                hash buckets
                """
            self.init(.retained, at: holder, with: other, message)
        case .withoutReplica(let name):
            let message =
                "\(name.nodeDisplayName) has no in-sync replica; messages it acknowledges are stored only on that node"
            self.init(.backup, at: name, message)
        case .missingReplicas(let name, let count):
            let noun: String = count == 1 ? "replica" : "replicas"
            self.init(.replicas, at: name, "\(name.nodeDisplayName) has \(count) in-sync \(noun) fewer than configured")
        case .missingZones(let name):
            let message: String =
                "\(name.nodeDisplayName) has two copies of its sessions in one zone although another zone is available"
            self.init(.replicas, at: name, message)
        case .unsafeBacklog(let name, let count):
            let noun: String = count == 1 ? "message" : "messages"
            let message: String =
                "\(name.nodeDisplayName) holds \(count) \(noun) for unreachable nodes' persistent sessions only in memory"
            self.init(.backlog, at: name, message)
        }
    }

    private init(_ replica: TableState, of source: String, at holder: String, insteadOf own: TableState) {
        let (table, otherTable) = (LinksSection.Table(replica), LinksSection.Table(own))
        let kind = replica.sequence == own.sequence ? Kind.table : .behind
        self.init(
            kind,
            at: holder,
            with: source,
            """
            the replica of \(source.nodeDisplayName)'s subscription table on \(holder.nodeDisplayName) has \
            \(table.line); expected \(otherTable.line)
            """
        )
        self.table = table
        self.otherTable = otherTable
    }
}

extension CheckRequest.Difference.Kind {
    /// How the operator can resolve this kind of difference.
    var advice: String {
        switch self {
        case .rejected: "Give all nodes the same --cluster-key-file or --cluster-secret."
        case .dead:
            """
            Restart the node or restore its network. If it will not return, remove it with "\(ProgramName.current) \
            forget NAME".
            """
        case .sessions:
            """
            Start the node with the data directory that has them, or give them up with "\(ProgramName.current) forget NAME".
            """
        case .unresponsive:
            "Check the node's host and log. It may be hung, overloaded, or running a version without this command."
        case .unlinked:
            """
            Run "\(ProgramName.current) status" on this node to see its links, and run "\(ProgramName.current) check" \
            on the other node too.
            """
        case .unknown:
            """
            Compare "\(ProgramName.current) members" on both nodes. If the difference persists, check the network \
            between them.
            """
        case .clock:
            "Correct the clock and synchronize it with NTP. Timestamps decide which retained message is newer."
        case .link: "Check the logs of both nodes, and that the first node can reach the link port of the second."
        case .behind:
            "If this persists while the link is up, restart the node that holds the replica to resynchronize it."
        case .table:
            """
            This is normally repaired within seconds. If not, restart the node that holds the replica and report a \
            bug.
            """
        case .retained:
            """
            Nodes exchange missing messages automatically. If this persists, check the "retained" limit in \
            "\(ProgramName.current) status" on both nodes.
            """
        case .backup:
            """
            Run another node with "replicas 1", and with a data directory if the affected node has one. \
            "\(ProgramName.current) status" on the affected node shows whether a replica is syncing.
            """
        case .replicas:
            """
            Restore or add nodes until the cluster has more nodes than the "replicas" setting. "\(ProgramName.current) \
            status" on the affected node shows whether a replica is syncing.
            """
        case .files:
            """
            Copy the same file to all nodes, or use --users and "\(ProgramName.current) user" to replicate users \
            automatically.
            """
        case .bridge: "Give all nodes the same \"bridges\" settings, and reload them with SIGHUP."
        case .directory:
            """
            Run all nodes with the same release, --data and the same --users setting; they then exchange users, roles \
            and bans within seconds. To resolve a conflict, repeat the change that should apply.
            """
        case .backlog:
            """
            These messages are lost if the affected node stops. Restore the unreachable nodes, or run \
            "\(ProgramName.current) forget" to discard the backlog of a node that will not return.
            """
        }
    }
}

extension LinksSection.Table {
    fileprivate init(_ state: TableState) {
        self.init(state.sequence, Int(clamping: state.count), state.digest)
    }

    fileprivate var line: String { "\(self.text), digest \(self.digest)" }
}
