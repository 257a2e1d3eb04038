import DunlinClusterCore
import LocalBroker
import NIOCore

/// Encodes the batches and pages of the storage writer, and passes them to the link loop.
struct ReplicationEncoder: StorageReplication {
    let loop: any EventLoop
    let shell: NIOLoopBound<ReplicationShell>
    let gate: ReplicationGate

    func onWritten(_ batch: StoredBatch, replicated: @escaping @Sendable (Bool) -> Void) async {
        let changes = ReplicatedChanges.encode(batch.changes)
        let messages = batch.changes.count { change in
            if case .put(.message) = change { true } else { false }
        }
        let number = batch.number
        self.gate.onHandedOver(changes.readableBytes)
        self.loop.execute {
            self.shell.value.onStored(batch: number, changes: changes, messages: messages, replicated)
        }
        await self.gate.pass()
    }

    var acknowledged: UInt64? { self.gate.released }

    func wantedPage() -> StorageRead? { self.gate.wantedRead }

    func onPage(_ values: [StoredValue], isLast: Bool) async {
        guard let generation = self.gate.onRead() else { return }
        let page = ReplicaPage(values, isLast: isLast)
        self.loop.execute { self.shell.value.onRead(page, generation: generation) }
    }
}
