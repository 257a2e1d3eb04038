import DunlinClusterTypes
package import NIOCore

extension LinkFrame {
    package var type: UInt8 {
        switch self {
        case .hello: LinkFrameType.hello.rawValue
        case .helloResponse: LinkFrameType.helloResponse.rawValue
        case .position: LinkFrameType.position.rawValue
        case .publish: LinkFrameType.publish.rawValue
        case .publishOnce: LinkFrameType.publishOnce.rawValue
        case .tableDelta: LinkFrameType.tableDelta.rawValue
        case .snapshotBegin: LinkFrameType.snapshotBegin.rawValue
        case .snapshotEntries: LinkFrameType.snapshotEntries.rawValue
        case .snapshotEnd: LinkFrameType.snapshotEnd.rawValue
        case .retainedRecords: LinkFrameType.retainedRecords.rawValue
        case .heartbeat: LinkFrameType.heartbeat.rawValue
        case .acknowledgement: LinkFrameType.acknowledgement.rawValue
        case .held: LinkFrameType.held.rawValue
        case .completedJobs: LinkFrameType.completedJobs.rawValue
        case .waitingPublisher: LinkFrameType.waitingPublisher.rawValue
        case .writeRequest: LinkFrameType.writeRequest.rawValue
        case .verifiedPasswords: LinkFrameType.verifiedPasswords.rawValue
        case .retiredDirectories: LinkFrameType.retiredDirectories.rawValue
        case .membership: LinkFrameType.membership.rawValue
        case .outbox: LinkFrameType.outbox.rawValue
        case .backpressure: LinkFrameType.backpressure.rawValue
        case .written: LinkFrameType.written.rawValue
        case .snapshotRequest: LinkFrameType.snapshotRequest.rawValue
        case .retainedRequest: LinkFrameType.retainedRequest.rawValue
        case .close: LinkFrameType.close.rawValue
        case .control: LinkFrameType.control.rawValue
        case .checkRequest: LinkFrameType.checkRequest.rawValue
        case .checkReport: LinkFrameType.checkReport.rawValue
        case .request: LinkFrameType.request.rawValue
        case .response: LinkFrameType.response.rawValue
        case .relay: LinkFrameType.relay.rawValue
        case .relayResponse: LinkFrameType.relayResponse.rawValue
        case .clocks: LinkFrameType.clocks.rawValue
        case .replication: LinkFrameType.replication.rawValue
        case .replicated: LinkFrameType.replicated.rawValue
        case .connections: LinkFrameType.connections.rawValue
        case .skipped(let type): type
        }
    }

    /// Appends the whole frame.
    package func encode(into buffer: inout ByteBuffer) {
        switch self {
        case .publish(let batch), .publishOnce(let batch):
            var records = batch.records
            Self.encodePublishHeader(batch, into: &buffer)
            buffer.writeBuffer(&records)
        default:
            var body = ByteBuffer()
            self.encodeBody(into: &body)
            buffer.writeLinkInteger(UInt64(1 + body.readableBytes))
            buffer.writeInteger(self.type)
            buffer.writeBuffer(&body)
        }
    }

    /// Appends the header of a publish or control frame, so that its records or body need not be copied.
    package static func encodePublishHeader(_ batch: RecordBatch, into buffer: inout ByteBuffer) {
        guard !batch.isControl else {
            buffer.writeLinkInteger(UInt64(1 + batch.records.readableBytes))
            buffer.writeInteger(LinkFrameType.control.rawValue)
            return
        }
        let count = UInt64(batch.count)
        let length = 1 + LinkInteger.size(of: count) + batch.records.readableBytes
        let type: LinkFrameType = batch.sequenced > 0 ? .publish : .publishOnce
        buffer.writeLinkInteger(UInt64(length))
        buffer.writeInteger(type.rawValue)
        buffer.writeLinkInteger(count)
    }

    private func encodeBody(into body: inout ByteBuffer) {
        switch self {
        case .hello(let hello):
            Self.encode(hello, into: &body)
        case .helloResponse(let response):
            Self.encode(response, into: &body)
        case .position(let next):
            body.writeLinkInteger(next)
        case .publish(let batch), .publishOnce(let batch):
            body.writeLinkInteger(UInt64(batch.count))
            body.writeImmutableBuffer(batch.records)
        case .tableDelta(let first, let changes):
            body.writeInteger(LinkProtocol.subscriptionsTable)
            body.writeLinkInteger(first)
            Self.encode(changes, into: &body)
        case .snapshotBegin(let sequence, let count):
            body.writeInteger(LinkProtocol.subscriptionsTable)
            body.writeLinkInteger(sequence)
            body.writeLinkInteger(count)
        case .snapshotEntries(let entries):
            body.writeInteger(LinkProtocol.subscriptionsTable)
            Self.encode(entries, into: &body)
        case .snapshotEnd(let digest):
            body.writeInteger(LinkProtocol.subscriptionsTable)
            body.writeInteger(digest)
        case .retainedRecords(let batch, let isLast):
            body.writeInteger(isLast ? 1 as UInt8 : 0)
            body.writeLinkInteger(UInt64(batch.count))
            body.writeImmutableBuffer(batch.records)
        case .heartbeat(let beat):
            body.writeLinkInteger(beat.sequence)
            body.writeLinkInteger(beat.tableSequence)
            body.writeInteger(beat.tableDigest)
            body.writeInteger(beat.retainedDigest)
        case .held(let sequence), .written(let sequence):
            body.writeLinkInteger(sequence)
        case .acknowledgement(let sequence, let tableSequence):
            body.writeLinkInteger(sequence)
            body.writeLinkInteger(tableSequence)
        case .snapshotRequest:
            body.writeInteger(LinkProtocol.subscriptionsTable)
        case .retainedRequest(let digests):
            for digest in digests { body.writeInteger(digest) }
        case .control(let control):
            body.writeImmutableBuffer(control)
        case .close(let reason):
            body.writeInteger(reason.rawValue)
        case .completedJobs(let jobs):
            body.writeLinkInteger(UInt64(jobs.count))
            for job in jobs { body.writeInteger(job) }
        case .waitingPublisher, .writeRequest:
            break
        case .verifiedPasswords(let digests):
            body.writeLinkInteger(UInt64(digests.count))
            for digest in digests { body.writeInteger(digest) }
        case .retiredDirectories(let directories):
            body.writeLinkInteger(UInt64(directories.count))
            for directory in directories { body.writeMultipleIntegers(directory.id, directory.epoch) }
        case .membership(let message):
            message.encode(into: &body)
        case .outbox(let report):
            report.encode(into: &body)
        case .backpressure(let filters):
            body.writeLinkInteger(UInt64(filters.count))
            for entry in filters {
                body.writeInteger(entry.condition.rawValue)
                body.writeLinkInteger(UInt64(entry.filter.count))
                body.writeBytes(entry.filter)
            }
        case .checkRequest(let request):
            body.writeLinkInteger(request)
        case .checkReport(let report):
            report.encode(into: &body)
        case .request(let number, let request):
            body.writeLinkInteger(number)
            body.writeImmutableBuffer(request)
        case .response(let number, let isLast, let part):
            body.writeLinkInteger(number)
            body.writeInteger(isLast ? 1 : 0 as UInt8)
            body.writeImmutableBuffer(part)
        case .relay(let call):
            Self.encode(call, into: &body)
        case .relayResponse(let decision):
            body.writeInteger(decision.rawValue)
        case .clocks(let clocks):
            body.writeInteger(clocks.monotonic)
            body.writeInteger(clocks.wall)
        case .connections(let page):
            body.writeLinkInteger(UInt64(page.connections.count))
            for connection in page.connections { body.writeMultipleIntegers(connection.client, connection.epoch) }
            body.writeLinkInteger(page.serial)
            guard page.isDirect || !page.receipts.isEmpty else { break }
            body.writeInteger(page.isDirect ? 1 : 0 as UInt8)
            body.writeLinkInteger(UInt64(page.receipts.count))
            for receipt in page.receipts {
                body.writeInteger(receipt.node)
                body.writeLinkInteger(receipt.serial)
            }
        case .replication(let replication):
            replication.encode(into: &body)
        case .replicated(let response):
            response.encode(into: &body)
        case .skipped:
            break
        }
    }

    private static func encode(_ hello: LinkHello, into body: inout ByteBuffer) {
        body.writeInteger(LinkProtocol.magic)
        body.writeInteger(hello.versionMin)
        body.writeInteger(hello.versionMax)
        body.writeInteger(hello.compressionOffered)
        body.writeInteger(hello.lane)
        body.writeInteger(hello.originEpoch)
        body.writeInteger(hello.targetEpoch)
        body.writeInteger(hello.stream)
        self.encode(name: hello.origin, into: &body)
        self.encode(name: hello.target, into: &body)
        guard hello.failoverRecord != nil || hello.linkedCount > 0 else {
            if let via = hello.via { self.encode(name: via, into: &body) }
            return
        }
        // For a direct link, the relay field has the initiator's own name.
        self.encode(name: hello.via ?? hello.origin, into: &body)
        let failoverRecord = hello.failoverRecord ?? LinkHello.FailoverRecord(epoch: 0, batch: 0)
        body.writeInteger(failoverRecord.epoch)
        body.writeInteger(failoverRecord.batch)
        body.writeInteger(failoverRecord.mayBeStale ? 1 : 0 as UInt8)
        body.writeInteger(hello.linkedCount)
    }

    private static func encode(_ response: LinkHelloResponse, into body: inout ByteBuffer) {
        body.writeInteger(LinkProtocol.magic)
        body.writeInteger(response.decision.rawValue)
        body.writeInteger(response.version)
        body.writeInteger(response.compression.rawValue)
        body.writeInteger(0 as UInt8)
        body.writeInteger(response.epoch)
        body.writeInteger(response.sequence)
        body.writeInteger(response.tableSequence)
        body.writeInteger(response.frameBytesMax)
        self.encode(name: response.name, into: &body)
        if response.connectionSerial > 0 { body.writeInteger(response.connectionSerial) }
    }

    /// Appends a name, preceded by a one-byte length. The configuration refuses names longer than 255 bytes.
    static func encode(name: String, into body: inout ByteBuffer) {
        let bytes = name.utf8.prefix(255)
        body.writeInteger(UInt8(bytes.count))
        body.writeBytes(bytes)
    }

    static func encode(_ changes: [TableChange], into body: inout ByteBuffer) {
        body.writeLinkInteger(UInt64(changes.count))
        for change in changes {
            body.writeInteger(change.interest ?? Self.removed)
            body.writeLinkInteger(UInt64(change.filter.count))
            body.writeBytes(change.filter)
            if change.interest != nil, change.isShared { body.writeLinkInteger(UInt64(change.members)) }
        }
    }

    /// The `interest` byte of a filter that has no subscribers any more.
    static let removed: UInt8 = 0xFF
}
