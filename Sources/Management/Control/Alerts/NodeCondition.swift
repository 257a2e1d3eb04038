import Cluster
import DunlinClusterCore
import Gossip
import LocalBroker
import Support

/// The state that one node knows without asking its peers, and the resulting alerts. This type performs no I/O and
/// reads no clock.
struct NodeCondition: Sendable {
    /// The time that a link may take to connect, and then to synchronize.
    private static let linkGraceSeconds: Int = 5

    var status: StatusRequest.Response
    /// Seconds since the Unix epoch.
    var time: Int
    var absent: AbsentMembers = AbsentMembers()
    var suspect: [String] = []
    var unreachedSeeds: [String] = []
    var misaddressedSeeds: [MisaddressedSeed] = []
    /// A peer has a data directory, and this node has none.
    var lacksStorage: Bool = false
    var losses = LossRecords()
    var fillingQueues: [FillingQueue] = []
    /// The number of share group messages that are withheld from each client, by client ID.
    var withheldJobs: [String: Int] = [:]
    var stalledAdoptions: [AdoptionStatus] = []
    var certificates: [CertificateUse] = []
    /// The free bytes of the data volume; nil unless they are low.
    var lowDiskBytes: Int?
    var isMemoryShort: Bool = false
    var shortage: Shortage?
    var storedData: StoredDataUsage = StoredDataUsage()
    var retiredFolders: [String] = []
    /// The kinds of data that the node no longer keeps in full for absent members.
    var exceededBudgets: [String] = []
    var linkCertificateExpiry: Int?
    var ignoresUsers: Bool = false
    var lacksRestrictions: Bool = false
    /// Why each authentication service is failing, keyed by the name of the setting that holds its URL.
    var serviceOutages: [String: String] = [:]

    private var name: String { self.status.node.name }

    var alerts: [Alert] {
        var alerts: [Alert] = self.absent.alerts + self.suspect.map(Alert.unresponsive)
        alerts += self.losses.alerts(of: self.name) + self.certificateAlerts
        alerts += self.storedData.alerts(of: self.name)
        alerts += self.status.virtualAddress?.alerts(of: self.name, partners: self.status.linkedMembers) ?? []
        let report: Report = { kind, severity, subject, message, advice in
            alerts.append(Alert(kind, severity, node: self.name, subject: subject, message, advice: advice))
        }
        self.checkAdmission(report)
        self.checkAccess(report)
        self.checkStorage(report)
        self.checkReplicas(report)
        self.checkOutbox(report)
        self.checkQueues(report)
        for peer in self.status.links?.peers ?? [] { self.check(peer, report) }
        for bridge in self.status.bridges ?? [] {
            let isStranded: Bool = bridge.state == .standby && bridge.queuedMessages > 0
            if bridge.state == .connecting || isStranded { alerts.append(.bridgeDown(bridge)) }
            self.check(bridge, report)
        }
        return alerts
    }

    private typealias Report = (Alert.Kind, Alert.Severity, _ subject: String, _ message: String, _ advice: String) ->
        Void

    private func checkAdmission(_ report: Report) {
        if self.status.node.isRejected {
            report(
                .memberRejected,
                .critical,
                "",
                "Node \(self.name) cannot join its cluster because its key or link certificate does not match.",
                "Compare --cluster-key-file, --cluster-secret and --link-tls-ca with those of the other nodes."
            )
        } else if !self.unreachedSeeds.isEmpty, self.absent.all.isEmpty {
            // Gossip forgets a member after a week, so this alert is suppressed while the member records show an absent
            // member.
            report(
                .seedUnreachable,
                .warning,
                "",
                "Node \(self.name) has never reached \(self.unreachedSeeds.joined(separator: ", ")), and may run apart from its cluster.",
                "Start the other nodes, or correct --join. Check that the gossip port is open for TCP and UDP."
            )
        }
        for seed in self.misaddressedSeeds {
            report(
                .seedUnreachable,
                .warning,
                seed.name,
                "Node \(self.name) reaches \(seed.name) at \(seed.reachedAt), but not at its advertised address \(seed.advertised).",
                Self.advice(for: seed)
            )
        }
        if !self.status.node.acceptsClients {
            report(
                .notAccepting,
                .warning,
                "",
                "Node \(self.name) is starting or stopping and does not accept clients.",
                "This is expected during a restart. If it persists, see the node's log."
            )
        }
        if self.shortage == .connections {
            report(
                .connectionLimit,
                .critical,
                "",
                "Node \(self.name) has reached its connection limit and refuses new clients.",
                "Raise --max-connections and the open file limit, or add a node."
            )
        }
        let refuses: Bool = self.shortage == .memory
        guard refuses || self.isMemoryShort else { return }
        let state: String =
            refuses
            ? "is at its memory high-water mark and refuses new clients"
            : "uses more than 75% of its memory high-water mark"
        report(
            .memoryPressure,
            refuses ? .critical : .warning,
            "",
            "Node \(self.name) \(state).",
            "Look for long queues and abandoned sessions, or give the node more memory and raise --memory-mark."
        )
    }

    private static func advice(for seed: MisaddressedSeed) -> String {
        "Restart \(seed.name) with an address that all nodes can reach, such as '--advertise \(seed.reachedAt)'."
    }

    private func checkAccess(_ report: Report) {
        if self.ignoresUsers {
            report(
                .usersIgnored,
                .critical,
                "",
                "Node \(self.name) runs without --users, so it ignores the users and roles of its data or cluster.",
                "Restart it with --users and --data. It refuses unauthenticated clients unless --anonymous is set."
            )
        } else if self.lacksRestrictions {
            report(
                .restrictionsMissing,
                .critical,
                "",
                "Node \(self.name) refuses clients, because it lacks the logins or ACL of its data or cluster.",
                "Restart it with those settings, or with --anonymous to admit clients without them."
            )
        }
        for (setting, reason) in self.serviceOutages {
            report(
                .authServiceFailing,
                .critical,
                setting,
                "Node \(self.name) gets no decisions from the authentication service at --\(setting): \(reason).",
                "Check the service, its URL, --auth-format and --auth-header-file."
            )
        }
    }

    private func checkStorage(_ report: Report) {
        if let error: String = self.status.storage?.error {
            report(
                .storageFailing,
                .critical,
                "",
                "Node \(self.name) cannot write to its storage or read it: \(error).",
                "Check its disk or memory card, and replace it if the fault persists."
            )
        } else if self.status.storage?.failing == true {
            report(
                .storageFailing,
                .critical,
                "",
                "Node \(self.name) cannot write to its storage.",
                "Free space on its data volume, or see its log for the error."
            )
        }
        if self.lacksStorage {
            report(
                .noStorage,
                .warning,
                "",
                "Node \(self.name) has no data directory, unlike other nodes, so a crash loses the sessions of its clients.",
                "Restart it without --data off, or with --data DIR if its release is older than 0.8.0."
            )
        }
        for folder in self.retiredFolders {
            report(
                .dataRetired,
                .warning,
                folder,
                "Node \(self.name) was replaced or forgotten, and has set its old data aside in \(folder).",
                "Delete that folder, unless you need its contents."
            )
        }
        if let free: Int = self.lowDiskBytes {
            report(
                .diskPressure,
                .warning,
                "",
                "Node \(self.name) has only \(StatusText.bytes(free)) free on its data volume.",
                "Free space or enlarge the volume before the node has to refuse messages."
            )
        }
    }

    private func checkReplicas(_ report: Report) {
        for adoption in self.stalledAdoptions {
            report(
                .adoptionStalled,
                .critical,
                adoption.primary,
                "Node \(self.name) makes no progress in taking over the sessions of \(adoption.primary).",
                "Check its free disk space and its log. With --without-replica wait or reject, it needs a second node."
            )
        }
        guard let replicas: ReplicasSection = self.status.replicas else { return }
        let inSync: Int = replicas.replicaNodes.count(where: { $0.inSync })
        let advice: String = "Restart missing nodes or add one, and check that the other nodes have free disk space."
        if inSync < replicas.wanted {
            let amount: String = inSync == 0 ? "no in-sync replica" : "only \(inSync) of \(replicas.wanted) replicas"
            report(.noReplica, .warning, "", "The sessions on \(self.name) have \(amount).", advice)
        }
        if case let backlog = replicas.unsafeBacklog, backlog > 0 {
            report(
                .noReplica,
                .warning,
                "",
                "Node \(self.name) holds \(Alert.messages(backlog)) for unreachable nodes only in memory.",
                "Bring the unreachable nodes back before you restart this one."
            )
        }
    }

    private func checkOutbox(_ report: Report) {
        for budget in self.exceededBudgets {
            report(
                .absenceLimit,
                .warning,
                budget,
                "Node \(self.name) has reached the limit of the \(budget) that it keeps for absent nodes.",
                """
                Bring the absent nodes back soon, or remove them with '\(ProgramName.current) forget'. \
                '\(ProgramName.current) members' lists them, including those that were replaced.
                """
            )
        }
        for part in self.status.links?.outbox ?? [] where part.waiting && part.messages > 0 {
            report(
                .outboxWaiting,
                .warning,
                part.member,
                "Node \(self.name) stores \(Alert.messages(part.messages)) for the absent node \(part.member).",
                """
                Bring that node back before the disk fills, or give up its sessions with '\(ProgramName.current) \
                forget \(part.member)'.
                """
            )
        }
    }

    private func checkQueues(_ report: Report) {
        for queue in self.fillingQueues {
            let state: String =
                queue.isRejecting
                ? "full, so publishers to its topics are refused" : queue.isFull ? "full" : "more than half full"
            report(
                queue.isRejecting ? .queueRejecting : .queueFilling,
                queue.isRejecting ? .critical : .warning,
                queue.clientID,
                "The queue of client \(queue.clientID.logged) on \(self.name) has \(Alert.messages(queue.messages)) and is \(state).",
                queue.isBridge
                    ? "Restore or speed up the bridge's connection, or enlarge its queue."
                    : "Reconnect or speed up the client, or end its session if it is no longer used."
            )
        }
        for (client, count) in self.withheldJobs.sorted(by: { $0.key < $1.key }).prefix(10) {
            report(
                .jobsWithheld,
                .warning,
                client,
                "Node \(self.name) withholds \(Alert.messages(count)) of a share group from client \(client.logged).",
                "Members keep disconnecting on such a message. The node's log has its topic; fix the worker or purge it."
            )
        }
    }

    /// The expiry alerts for certificate files and for the loaded certificates, which a node keeps using if their files
    /// become invalid.
    private var certificateAlerts: [Alert] {
        var expiries: [String: Int] = self.status.node.certificateExpiry ?? [:]
        expiries["link"] = self.linkCertificateExpiry
        let loaded: [CertificateUse] = expiries.map { CertificateUse(.listener($0), .own, validity: $1...$1) }
        var seen: Set<String> = []
        return (loaded + self.certificates).sorted { $0.validity.upperBound < $1.validity.upperBound }
            .compactMap { $0.alert(on: self.name, at: self.time) }.filter { seen.insert($0.identity).inserted }
    }

    private func check(_ peer: LinksSection.Peer, _ report: Report) {
        let other: String = peer.name.nodeDisplayName
        let isSettled: Bool = peer.ageSeconds >= Self.linkGraceSeconds
        if peer.state == .unlinked || (peer.state == .connecting && isSettled) {
            let reason: String = peer.reason.map { ": \($0)" } ?? ""
            report(
                .linkDown,
                .critical,
                peer.name,
                "Node \(self.name) has no link to \(other)\(reason).",
                self.misaddressedSeeds.first { $0.name == peer.name }.map(Self.advice)
                    ?? """
                    Check that the link port is reachable at its --advertise address, and that keys and certificates \
                    match. Connect a site behind NAT or a metered link with a bridge instead.
                    """
            )
        } else if peer.state == .connected, !peer.inSync, isSettled {
            report(
                .linkBehind,
                .warning,
                peer.name,
                "Node \(self.name) is not in sync with \(other).",
                "If this persists, run '\(ProgramName.current) check' and see the logs of both nodes."
            )
        }
        if peer.isCongested {
            report(
                .linkCongested,
                .warning,
                peer.name,
                "The link from \(self.name) to \(other) is congested, which slows publishers down.",
                "Check the load on the receiving node and the bandwidth between the two."
            )
        }
        // Promoted replicas are skipped, because each shares the clock of its host, which is checked as a peer too.
        if let lead: Int64 = peer.clockAheadMilliseconds, lead.magnitude > ClockReading.differenceMax,
            other == peer.name
        {
            report(
                .clockSkew,
                .warning,
                peer.name,
                "The clock of \(other) is \(PeerClock.describe(lead: lead)), compared with \(self.name).",
                "Check time synchronization (NTP) on both nodes."
            )
        }
    }

    private func check(_ bridge: BridgesRequest.Item, _ report: Report) {
        let title: String = "Bridge \(bridge.name) on \(self.name)"
        if let count: Int = bridge.deadLetters, count > 0 {
            report(
                .bridgeDeadLetters,
                .warning,
                bridge.name,
                "\(title) has \(BridgeText.deadLetters(count)).",
                "See the Bridges view or '\(ProgramName.current) dead-letters list \(bridge.name)' for the reasons, then retry or purge them."
            )
        }
        if bridge.state == .orphaned, bridge.queuedMessages > 0 || bridge.deadLetters ?? 0 == 0 {
            report(
                .bridgeOrphaned,
                .warning,
                bridge.name,
                "\(title) is no longer configured, but still has a queue.",
                "Configure the bridge again, or end the session $bridge/\(bridge.name) to discard the queue."
            )
        } else if bridge.state == .connected, let error: String = bridge.error {
            report(
                .bridgeFailing,
                .warning,
                bridge.name,
                "\(title) is connected but reports an error: \(error).",
                "Check the bridge's topics and its permissions on the remote broker."
            )
        }
    }
}
