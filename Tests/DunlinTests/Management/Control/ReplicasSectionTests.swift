import Cluster
import Foundation
import Testing

@testable import DunlinControl

@Suite("Replicas in node status")
struct ReplicasSectionTests {
    private static func status(_ change: (inout ReplicaStatus) -> Void = { _ in }) -> ReplicaStatus {
        var status = ReplicaStatus()
        status.wanted = 1
        change(&status)
        return status
    }

    @Test("the status of a node without a replica warns that newly acknowledged messages exist only on that node")
    func none() {
        let text = """
            replicas
              replicated to  none
              unreplicated   0 s, messages 0
              replicas held  none
              no replica is in sync; newly acknowledged messages exist only on this node

            """
        #expect(ReplicasSection(Self.status()).text == text)
    }

    @Test("the status shows a replica that is still catching up as syncing, and does not count it as in sync")
    func filling() {
        let status = Self.status { $0.replicaNodes = [.init(name: "n2", isInSync: false, batch: 3)] }
        let text = ReplicasSection(status).text
        #expect(text.contains("  replicated to  n2 syncing\n"))
        #expect(text.contains("no replica is in sync"))
        #expect(ReplicasSection.systemTopicValues(status).first { $0.name == "replicas/backups" }?.value == 0)
    }

    @Test("the status text and $SYS show a node's own replicas, those it holds for peers, and those it has promoted")
    func inSync() {
        let status = Self.status {
            $0.replicaNodes = [.init(name: "n\u{1b}2", isInSync: true, batch: 3)]
            $0.replicas = [
                .init(primary: "n2", isComplete: true, batch: 9, sessions: 12, bytes: 4_096),
                .init(primary: "n3", isComplete: false, batch: 1, sessions: 0, bytes: 10),
            ]
            $0.promotedReplicas = [.init(primary: "n4", sessions: 7)]
            $0.unsafeAcknowledgements = 40
            $0.unreplicatedSeconds = 61
        }
        let text = """
            replicas
              replicated to  n\\u{1b}2 in sync
              unreplicated   1 min 1 s, messages 40
              replicas held  n2 complete, sessions 12, 4.0 KiB; n3 syncing, sessions 0, 10 B
              promoted for   n4, sessions 7

            """
        #expect(ReplicasSection(status).text == text)
        let values = ReplicasSection.systemTopicValues(status)
        #expect(
            values.map(\.name) == [
                "replicas/backups", "replicas/copies", "replicas/stand-ins", "replicas/unsafe",
                "replicas/alone-seconds", "replicas/under-replicated", "replicas/ledger-overflows",
                "replicas/unsafe-backlog",
            ]
        )
        #expect(values.map(\.value) == [1, 1, 1, 40, 61, 0, 0, 0])
    }

    @Test("the backlog held only in memory for unreachable nodes appears in the status text and in $SYS")
    func unsafeBacklog() {
        let status: ReplicaStatus = Self.status { $0.unsafeBacklog = 7 }
        #expect(ReplicasSection(status).text.contains("only in memory for unreachable nodes: 7\n"))
        #expect(ReplicasSection.systemTopicValues(status).last?.value == 7)
    }

    @Test("the replicas section of the status JSON has every field and survives a round trip")
    func json() throws {
        let section = ReplicasSection(
            Self.status {
                $0.replicaNodes = [.init(name: "n2", isInSync: true, batch: 3)]
                $0.replicas = [.init(primary: "n2", isComplete: true, batch: 9, sessions: 12, bytes: 4_096)]
            }
        )
        let data = try JSONEncoder().encode(section)
        #expect(try JSONDecoder().decode(ReplicasSection.self, from: data) == section)
        let fields = try #require(try JSONSerialization.jsonObject(with: data) as? [String: Any])
        #expect(
            Set(fields.keys) == [
                "wanted", "batch", "backups", "copies", "stand_ins", "unsafe", "alone_seconds", "unsafe_backlog",
                "under_replicated", "ledger_overflows",
            ]
        )
        let replicaNode = try #require((fields["backups"] as? [[String: Any]])?.first)
        #expect(Set(replicaNode.keys) == ["name", "in_step", "batch"])
        let replica = try #require((fields["copies"] as? [[String: Any]])?.first)
        #expect(Set(replica.keys) == ["owner", "whole", "batch", "sessions", "bytes"])
    }
}
