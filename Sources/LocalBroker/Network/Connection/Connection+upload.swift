import Logging
import NIOCore
import Protocol
import Synchronization

/// A connection's large packet that is known to the `UploadBudget`. Owned by the shard's event loop.
final class Upload {
    enum Phase {
        /// The connection is not read until the budget grants the upload.
        case waiting
        case granted(UploadProgress, review: Scheduled<Void>)
        /// The connection is read until it has buffered this many bytes.
        case yielded(allowedBytes: Int)
    }

    /// Packets up to this size never wait for the budget.
    static let smallPacketBytes: Int = 64 * 1024
    /// How much a client may send before it needs a grant, at the start of a packet and after yielding. A client
    /// therefore reserves nothing by merely announcing a packet.
    static let stepBytes: Int = 16 * 1024

    let size: Int
    var phase: Phase = .waiting

    init(size: Int) {
        self.size = size
    }

    var isWaiting: Bool { if case .waiting = self.phase { true } else { false } }
}

@available(*, unavailable)
extension Upload: Sendable {}

/// Receiving large packets within the memory that all connections share. `UploadBudget` explains the mechanism.
extension Connection {
    private var uploadKey: UploadBudget.Key { UploadBudget.Key(shard: self.shard.index, connection: self.id) }

    /// Asks for memory if the incomplete packet in the receive buffer needs it, and pauses reading until it is granted.
    @inline(never)
    func reserveForUpload() {
        // CONNECT has a size limit of its own, and a bridge's packets are already in this process's memory.
        guard self.inbound.count > Upload.stepBytes, self.core.phase == .connected, !self.isBridgeLink else { return }
        if let upload = self.inbound.upload {
            guard case .yielded(let allowedBytes) = upload.phase, self.inbound.count > allowedBytes else { return }
        }
        guard let size = self.inbound.incompletePacketSize, size > Upload.smallPacketBytes else { return }
        self.inbound.upload = Upload(size: size)
        self.changeUploadBudget { $0.request(self.uploadKey, size: size, limit: $1) }
        if self.inbound.isWaitingForMemory { self.setReading(false) }
    }

    /// Returns the memory of an upload that has been taken out of the receive buffer.
    @inline(never)
    func release(_ upload: Upload) {
        if case .granted(_, let review) = upload.phase { review.cancel() }
        self.changeUploadBudget { $0.release(self.uploadKey, limit: $1) }
        // The rest of a packet can arrive during the pause, if TLS had already read it.
        if upload.isWaiting, !self.isStalled { self.setReading(true) }
    }

    /// Changes the budget, and notifies the connections that it grants. Returns false if `change` returns nil.
    @discardableResult
    private func changeUploadBudget(_ change: (inout UploadBudget, _ limit: Int) -> [UploadBudget.Key]?) -> Bool {
        let shared = self.shard.shared
        let limit: Int = shared.receiveBytes
        guard let granted = shared.admission.uploads.withLock({ change(&$0, limit) }) else { return false }
        for key in granted where key != self.uploadKey {
            shared.mailboxes[key.shard].post(.command { $0.connections[key.connection]?.onUploadGranted() })
        }
        if granted.contains(self.uploadKey) { self.onUploadGranted() }
        return true
    }

    private func onUploadGranted() {
        // The notification may be meant for an earlier packet of this connection.
        guard let upload = self.inbound.upload, upload.isWaiting,
            self.shard.shared.admission.uploads.withLock({ $0.isGranted(self.uploadKey) })
        else { return }
        self.shard.beginTick()
        self.timer.lastPacket = self.shard.now
        self.scheduleReview(of: upload, UploadProgress(size: upload.size, received: self.inbound.count))
        if !self.isStalled { self.setReading(true) }
    }

    private func scheduleReview(of upload: Upload, _ progress: UploadProgress) {
        let bound = NIOLoopBound(self, eventLoop: self.shard.eventLoop)
        let review = self.shard.eventLoop.scheduleTask(in: UploadProgress.reviewInterval) { bound.value.reviewUpload() }
        upload.phase = .granted(progress, review: review)
    }

    private func reviewUpload() {
        guard let upload = self.inbound.upload, case .granted(var progress, _) = upload.phase else { return }
        self.shard.beginTick()
        let othersWait = self.shard.shared.admission.uploads.withLock { $0.waitingCount > 0 }
        let verdict = progress.review(received: self.inbound.count, othersWait: othersWait, isStalled: self.isStalled)
        let allowedBytes = self.inbound.count + Upload.stepBytes
        if verdict != .continues,
            self.changeUploadBudget({ $0.yield(self.uploadKey, keeping: allowedBytes, limit: $1) })
        {
            upload.phase = .yielded(allowedBytes: allowedBytes)
        } else if verdict == .hasStopped {
            self.log(
                .warning,
                """
                disconnecting client: it has almost stopped sending a large packet, and other clients are waiting for \
                the memory (setting: --memory-mark)
                """
            )
            self.disconnect(.serverBusy)
        } else {
            self.scheduleReview(of: upload, progress)
        }
    }
}
