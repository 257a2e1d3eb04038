import Cluster
import LocalBroker
import Logging
import NIOCore
import Support
import Synchronization

/// Collects the parts of an `ImportBatch`, and imports it.
package final class ImportReceiver: Sendable {
    /// How long an incomplete upload, such as that of an interrupted command, is kept.
    private static let uploadTime: Duration = .seconds(300)

    private let upload: Mutex<(batch: UInt64, bytes: ByteBuffer, expiry: Task<Void, Never>)?> = Mutex(nil)
    private let status: StatusCollector

    package init(_ status: StatusCollector) {
        self.status = status
    }

    package func respond(_ request: ImportRequest) async throws -> ImportRequest.Response {
        var response = ImportRequest.Response()
        guard let batch: ImportBatch = try self.add(request).map({ try ImportBatch(decoding: $0) }) else {
            return response
        }
        let broker: Broker = self.status.broker
        let mode = ImportMode(isDryRun: request.isDryRun, isAuthoritative: request.isAuthoritative == true)
        let holders: [Int: String] = try await self.sessionsOnPeers(batch.sessions)
        var sessions: [ImportedSession] = []
        for (index, session) in batch.sessions.enumerated() {
            guard let peer: String = holders[index] else {
                sessions.append(session)
                continue
            }
            let isBacklog: Bool = session.deliveries.first?.sourceID != nil
            response.count(
                session,
                isBacklog ? .refused("the bridge is on \(peer.logged); import the file there") : .exists
            )
        }
        do throws(BrokerRefusal) {
            let (outcomes, created) = try await broker.importSessions(sessions, mode)
            for (session, outcome) in zip(sessions, outcomes) { response.count(session, outcome) }
            if !created.isEmpty { self.status.cluster?.announce(created) }
            let retained: [ImportOutcome] = try await broker.importRetained(batch.retained, mode)
            for (item, outcome) in zip(batch.retained, retained) { response.count(item, outcome) }
        } catch {
            throw ControlFailure(error.text)
        }
        if !request.isDryRun, response.retained + response.sessions + response.messages > 0 {
            broker.logger.info(
                "data imported by an operator",
                metadata: [
                    "retained": "\(response.retained)", "sessions": "\(response.sessions)",
                    "messages": "\(response.messages)",
                ]
            )
        }
        return response
    }

    /// - Returns: the batch, if this was its last part.
    private func add(_ request: ImportRequest) throws -> ByteBuffer? {
        guard let part: [UInt8] = Base64.decode(request.base64) else {
            throw ControlFailure("the import data is not base64")
        }
        if request.offset == 0, request.isLast { return ByteBuffer(bytes: part) }
        // The limit is generous, because packets are larger than the records that count towards a queue's limit. It is
        // capped, because a buffer holds less than 4 GiB.
        let bytesMax: Int = min(2 * self.status.broker.queuedBytesMax + (256 << 20), 3 << 30)
        return try self.upload.withLock { upload in
            if request.offset == 0 {
                upload?.expiry.cancel()
                upload = (request.batch, ByteBuffer(), self.expire(request.batch))
            }
            guard upload?.batch == request.batch, upload?.bytes.readableBytes == request.offset else {
                throw ControlFailure("another import has interrupted this one; run one at a time")
            }
            let fits: Bool = request.offset + part.count <= bytesMax
            if fits { upload?.bytes.writeBytes(part) }
            guard request.isLast || !fits, let completed = upload.take() else { return nil }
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
        let request = SessionsRequest(clients: sessions.map(\.clientID))
        let (responses, missing) = await self.status.queryPeers(request, within: .seconds(20))
        guard missing.isEmpty else {
            throw ControlFailure(
                "cannot tell which sessions exist: \(missing.map(\.explanation).joined(separator: ", "))"
            )
        }
        let holders: [(Int, String)] = responses.flatMap { response in response.body.found.map { ($0, response.node) } }
        return Dictionary(holders) { first, _ in first }
    }
}
