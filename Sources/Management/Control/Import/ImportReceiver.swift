import Cluster
import LocalBroker
import Logging
import NIOCore
import Support
import Synchronization

/// Collects the parts of an `ImportBatch`, and imports it.
package final class ImportReceiver: Sendable {
    /// After this, the parts of a command that was interrupted are freed.
    private static let uploadTime: Duration = .seconds(300)

    private let upload: Mutex<(batch: UInt64, bytes: ByteBuffer, expiry: Task<Void, Never>)?> = Mutex(nil)
    private let status: StatusCollector

    package init(_ status: StatusCollector) {
        self.status = status
    }

    package func answer(_ question: ImportQuestion) async throws -> ImportQuestion.Answer {
        var answer = ImportQuestion.Answer()
        guard let batch: ImportBatch = try self.add(question).map({ try ImportBatch(decoding: $0) }) else {
            return answer
        }
        let broker: Broker = self.status.broker
        let mode = ImportMode(isDryRun: question.isDryRun, isAuthoritative: question.isAuthoritative == true)
        let holders: [Int: String] = try await self.sessionsOnPeers(batch.sessions)
        var sessions: [ImportedSession] = []
        for (index, session) in batch.sessions.enumerated() {
            guard let peer: String = holders[index] else {
                sessions.append(session)
                continue
            }
            let isBacklog: Bool = session.deliveries.first?.sourceID != nil
            answer.count(
                session,
                isBacklog ? .refused("the bridge is on \(peer.logged); import the file there") : .exists
            )
        }
        do throws(BrokerRefusal) {
            let (outcomes, created) = try await broker.importSessions(sessions, mode)
            for (session, outcome) in zip(sessions, outcomes) { answer.count(session, outcome) }
            if !created.isEmpty { self.status.cluster?.announce(created) }
            let retained: [ImportOutcome] = try await broker.importRetained(batch.retained, mode)
            for (item, outcome) in zip(batch.retained, retained) { answer.count(item, outcome) }
        } catch {
            throw ControlFailure(error.text)
        }
        if !question.isDryRun, answer.retained + answer.sessions + answer.messages > 0 {
            broker.logger.info(
                "data imported by an operator",
                metadata: [
                    "retained": "\(answer.retained)", "sessions": "\(answer.sessions)",
                    "messages": "\(answer.messages)",
                ]
            )
        }
        return answer
    }

    /// - Returns: the batch, if this was its last part.
    private func add(_ question: ImportQuestion) throws -> ByteBuffer? {
        guard let part: [UInt8] = Base64.decode(question.base64) else {
            throw ControlFailure("the import data is not base64")
        }
        if question.offset == 0, question.isLast { return ByteBuffer(bytes: part) }
        // Packets are larger than the records that count towards a queue's limit, and a buffer holds less than 4 GiB.
        let bytesMax: Int = min(2 * self.status.broker.queuedBytesMax + (256 << 20), 3 << 30)
        return try self.upload.withLock { upload in
            if question.offset == 0 {
                upload?.expiry.cancel()
                upload = (question.batch, ByteBuffer(), self.expire(question.batch))
            }
            guard upload?.batch == question.batch, upload?.bytes.readableBytes == question.offset else {
                throw ControlFailure("another import has interrupted this one; run one at a time")
            }
            let fits: Bool = question.offset + part.count <= bytesMax
            if fits { upload?.bytes.writeBytes(part) }
            guard question.isLast || !fits, let completed = upload.take() else { return nil }
            completed.expiry.cancel()
            guard fits else { throw ControlFailure("a session exceeds max-queued-bytes") }
            return completed.bytes
        }
    }

    private func expire(_ batch: UInt64) -> Task<Void, Never> {
        Task { [weak self] in
            // This deadline frees the memory of an abandoned upload. The sleep is cancelled when the upload ends.
            guard (try? await Task.sleep(for: Self.uploadTime)) != nil else { return }
            self?.upload.withLock { if $0?.batch == batch { $0 = nil } }
        }
    }

    /// - Returns: for each session that exists on a peer, the peer's name, keyed by the session's index.
    private func sessionsOnPeers(_ sessions: [ImportedSession]) async throws -> [Int: String] {
        guard !sessions.isEmpty else { return [:] }
        let question = SessionsQuestion(clients: sessions.map(\.clientID))
        let (answers, missing) = try await self.status.askPeers(question, within: .seconds(20))
        guard missing.isEmpty else {
            throw ControlFailure(
                "cannot tell which sessions exist: \(missing.map(\.explanation).joined(separator: ", "))"
            )
        }
        let owners: [(Int, String)] = answers.flatMap { answer in answer.body.found.map { ($0, answer.node) } }
        return Dictionary(owners) { first, _ in first }
    }
}
