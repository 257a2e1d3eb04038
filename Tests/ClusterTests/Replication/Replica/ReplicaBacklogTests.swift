import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore
@testable import DunlinStorage

@Suite("A replica node whose disk stalls")
struct ReplicaBacklogTests {
    private let start = NIODeadline.uptimeNanoseconds(1_000_000_000)
    private var late: NIODeadline { self.start + ReplicaBacklog.stallTimeout }

    private func batch(_ number: UInt64, bytes: Int = 1) -> ReplicaReceiver.Batch {
        let session = Stored.Session(
            number: number,
            clientID: "c\(number)",
            userName: nil,
            expirySeconds: 9,
            disconnectedAt: 0
        )
        let message = Stored.Message(number: number, record: Array(repeating: 0, count: bytes))
        return ReplicaReceiver.Batch(
            position: ReplicaPosition(generation: 1, batch: number, page: 1),
            changes: [.put(.session(session)), .put(.message(message))],
            isFirst: false,
            isLast: false
        )
    }

    @Test("if its disk stalls, a replica node confirms batches from memory and can still find the sessions in them")
    func confirms() {
        var backlog = ReplicaBacklog()
        let first = backlog.add(self.batch(1), isOfCompleteReplica: true, now: self.start)
        #expect(backlog.takeLate(now: self.start) == nil)
        #expect(backlog.takeLate(now: self.late) == self.batch(1))
        _ = backlog.add(self.batch(2), isOfCompleteReplica: true, now: self.late)
        #expect(backlog.takeLate(now: self.late) == self.batch(2))
        #expect(backlog.onWritten(first) == true)
        #expect(backlog.hasSession(of: StableHash.hash("c2")) && !backlog.hasSession(of: StableHash.hash("c1")))
        #expect(backlog.lastConfirmed == 2)
    }

    @Test("a session stays in a replica's write backlog until the last batch that contains it is written")
    func sessions() {
        var backlog = ReplicaBacklog()
        let numbers = [1, 1].map { backlog.add(self.batch($0), isOfCompleteReplica: true, now: self.start) }
        backlog.onWritten(numbers[0])
        #expect(Array(backlog.clients) == [StableHash.hash("c1")])
        backlog.onWritten(numbers[1])
        #expect(Array(backlog.clients).isEmpty)
    }

    @Test("a replica node with a full write backlog confirms batches only as fast as its disk writes them")
    func bound() {
        var backlog = ReplicaBacklog()
        let numbers = (1...4).map {
            backlog.add(self.batch($0, bytes: ReplicaBacklog.bytesMax / 2), isOfCompleteReplica: true, now: self.start)
        }
        #expect(backlog.takeLate(now: self.late)?.position.batch == 2)
        #expect(backlog.nextDue == nil)
        backlog.onWritten(numbers[0])
        #expect(backlog.takeLate(now: self.late)?.position.batch == 3)
    }

    @Test("while a replica is being filled, its node confirms no batch before writing it, even if the disk stalls")
    func filling() {
        var backlog = ReplicaBacklog()
        let number = backlog.add(self.batch(1), isOfCompleteReplica: false, now: self.start)
        #expect(backlog.takeLate(now: self.late) == nil)
        #expect(backlog.onWritten(number) == false)
    }
}
