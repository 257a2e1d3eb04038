internal import Logging
internal import NIOCore
internal import Support

/// Log lines for the events and notices of the core.
extension GossipShell {
    func log(_ event: MembershipEvent) {
        guard self.mayLog(event) else { return }
        switch event {
        case .joined(let member): self.logger.notice("member joined", metadata: member.metadataWithTags)
        case .updated(let member): self.logger.debug("member updated", metadata: member.metadata)
        case .suspected(let member): self.logger.info("member is unresponsive", metadata: member.metadata)
        case .failed(let member): self.logger.warning("member failed", metadata: member.metadata)
        case .left(let member): self.logger.notice("member left", metadata: member.metadata)
        case .replaced(_, let new): self.logger.notice("member restarted", metadata: new.metadataWithTags)
        case .renumbered(let epoch):
            self.logger.info(
                "an earlier run of this node had a later clock; continuing with a higher boot epoch",
                metadata: ["epoch": "\(epoch)"]
            )
        case .nameConflict(let name, let holder, let claimant, true):
            self.logger.critical(
                "node name is in use by another live node; start this node with a different name",
                metadata: ["name": "\(name)", "holder": "\(holder)", "own address": "\(claimant)"]
            )
        case .nameConflict(let name, let holder, let claimant, false):
            self.logger.error(
                "two live nodes have the same name; the established node keeps it",
                metadata: ["name": "\(name)", "holder": "\(holder)", "claimant": "\(claimant)"]
            )
        }
    }

    /// Logs a notice. Notices that a hostile or faulty peer could cause repeatedly are rate-limited.
    func log(_ notice: Notice) {
        guard self.mayLog(notice) else { return }
        switch notice {
        case .seedFailed(let index, let reason):
            self.logger.debug(
                "seed has not responded yet",
                metadata: ["seed": "\(self.describe(seed: index))", "reason": "\(reason)"]
            )
        case .seedUnresponsive(let index, let attempts, let reason, let isAlone, let isPersistent):
            self.logger.log(
                level: isAlone && isPersistent ? .warning : .notice,
                isAlone ? "cannot join through seed; retrying" : "seed is unresponsive; retrying",
                metadata: ["seed": "\(self.describe(seed: index))", "reason": "\(reason)", "attempts": "\(attempts)"]
            )
        case .seedResponded(let index):
            self.logger.info("joined through seed", metadata: ["seed": "\(self.describe(seed: index))"])
        case .seedMisaddressed(let seed):
            self.logger.error(
                """
                seed advertises an address that this node cannot reach; restart the seed with an --advertise address \
                that all nodes can reach, such as \(seed.reachedAt)
                """,
                metadata: ["name": "\(seed.name)", "address": "\(seed.advertised)"]
            )
        case .respondsOnlyToStreams(let name, let address):
            self.logger.warning(
                """
                member responds over TCP but not UDP; check that the UDP gossip port is open, and that the member can \
                reach this node's --advertise address
                """,
                metadata: ["name": "\(name)", "address": "\(address)"]
            )
        case .incompatible(let name):
            self.logger.error(
                "member list rejected: incompatible gossip protocol versions",
                metadata: ["from": "\(name)"]
            )
        case .addressRefused(let name, let address):
            self.logger.warning(
                "member ignored: public addresses require a cluster key; set --cluster-key-file or --cluster-secret",
                metadata: ["name": "\(name)", "address": "\(address)"]
            )
        case .memberLimit(let limit):
            self.logger.error("member ignored: member limit reached", metadata: ["limit": "\(limit)"])
        case .selfAccused(let accuser, let incarnation):
            self.logger.info(
                "refuted a report that this node had failed",
                metadata: ["from": "\(accuser)", "incarnation": "\(incarnation)"]
            )
        case .starved(let milliseconds):
            self.logger.log(
                level: milliseconds >= 1_000 ? .warning : .debug,
                "gossip was stalled; postponing failure detection",
                metadata: ["milliseconds": "\(milliseconds)"]
            )
        }
    }

    func describe(seed index: Int) -> String {
        let seeds = self.configuration.seeds
        return seeds.indices.contains(index) ? "\(seeds[index].host):\(seeds[index].port)" : "\(index)"
    }

    /// Logs dropped input, which may indicate an attack or a misconfiguration on either side.
    func logDropped(_ error: WireError, from source: String) {
        guard self.mayLog(kind: "\(error)") else { return }
        self.logger.warning(
            "gossip: dropped a message: \(error.reason)",
            metadata: ["source": "\(source)"]
        )
    }

    func logRefusedStream(from source: NodeAddress) {
        guard self.mayLog(kind: "refusedStream") else { return }
        self.logger.warning(
            "gossip: connection refused: total or per-address connection limit reached",
            metadata: ["source": "\(source)"]
        )
    }

    private func mayLog(_ notice: Notice) -> Bool {
        let kind: String
        switch notice {
        // The core already rate-limits these notices.
        case .seedFailed, .seedUnresponsive, .seedResponded: return true
        case .seedMisaddressed: kind = "seedMisaddressed"
        case .respondsOnlyToStreams: kind = "answersOnlyStreams"
        case .incompatible: kind = "incompatible"
        case .addressRefused: kind = "addressRefused"
        case .memberLimit: kind = "memberLimit"
        case .selfAccused: kind = "selfAccused"
        case .starved: kind = "starved"
        }
        return self.mayLog(kind: kind)
    }

    /// Every membership change is logged, up to a rate limit that guards against floods of forged members.
    private func mayLog(_ event: MembershipEvent) -> Bool {
        // The core already rate-limits name conflicts and renumbering.
        switch event {
        case .nameConflict, .renumbered: return true
        case .joined, .updated, .suspected, .failed, .left, .replaced: break
        }
        guard let suppressed = self.memberLines.takeLine(.now()) else { return false }
        if suppressed > 0 {
            self.logger.warning(
                "gossip: too many membership changes; log lines were suppressed",
                metadata: ["unsaid": "\(suppressed)"]
            )
        }
        return true
    }

    private func mayLog(kind: String) -> Bool {
        self.noticeLines[kind, default: WindowedRateLimit(in: .seconds(10))].take(.now())
    }
}

extension Member {
    fileprivate var metadata: Logger.Metadata {
        [
            "name": "\(self.name)", "address": "\(self.address):\(self.port)",
            "incarnation": "\(self.incarnation)",
        ]
    }

    fileprivate var metadataWithTags: Logger.Metadata {
        let tags: [String] = self.tags.map { "\($0.key.logged)=\($0.value.logged)" }
        return self.metadata.merging(["tags": .string(tags.sorted().joined(separator: ","))]) { $1 }
    }
}
