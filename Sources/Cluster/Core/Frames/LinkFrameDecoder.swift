import DunlinClusterTypes
package import NIOCore
import Protocol

/// Reads frames from a stream of bytes, which may be split at any point.
///
/// A frame's length is checked before its body is waited for. Memory is allocated only for bytes that have arrived,
/// never for what a length or count claims.
package struct LinkFrameDecoder: Sendable {
    /// The longest frame accepted, in bytes, excluding the length prefix. The limit is small until the hello has
    /// arrived.
    package var frameBytesMax: Int
    /// Bytes that have not been decoded yet. The decompressor writes directly into this buffer.
    package var buffer = ByteBuffer()

    package init(frameBytesMax: Int) {
        self.frameBytesMax = frameBytesMax
    }

    /// The next frame; `nil` when more bytes are needed.
    package mutating func next() throws(LinkError) -> LinkFrame? {
        var start = 0
        guard let length = try self.length(endingAt: &start) else { return nil }
        self.buffer.moveReaderIndex(forwardBy: start)
        guard let type = self.buffer.readInteger(as: UInt8.self), let body = self.buffer.readSlice(length: length - 1)
        else { return nil }
        return try Self.decode(type: type, body: body)
    }

    /// The next frame's length, or nil until the whole frame has arrived.
    private func length(endingAt start: inout Int) throws(LinkError) -> Int? {
        let span = self.buffer.readableBytesSpan
        guard let length = try LinkInteger.read(span, at: &start, bytesMax: 5) else { return nil }
        guard length >= 1 else { throw LinkError(.malformed, "empty frame") }
        guard length <= UInt64(self.frameBytesMax) else {
            throw LinkError(.tooLarge, "frame of \(length) bytes exceeds the limit of \(self.frameBytesMax)")
        }
        return span.byteCount - start >= Int(length) ? Int(length) : nil
    }

    /// Whether the bytes so far can begin a hello or a relay request. If not, the unauthenticated connection is closed
    /// at once.
    package func canBeHello() throws(LinkError) -> Bool {
        let span = self.buffer.readableBytesSpan
        var offset = 0
        guard try LinkInteger.read(span, at: &offset, bytesMax: 5) != nil else { return true }
        let types = [LinkFrameType.hello.rawValue, LinkFrameType.relay.rawValue]
        for bytes in [types, [0x44], [0x4E], [0x4C], [0x4B]] {
            guard offset < span.byteCount else { return true }
            guard bytes.contains(span.unsafeLoad(fromByteOffset: offset, as: UInt8.self)) else { return false }
            offset += 1
        }
        return true
    }

    /// Frees the memory of frames that were read. Call it after a batch of frames, not after each one.
    package mutating func reclaim() {
        if self.buffer.readableBytes == 0 {
            self.buffer.clear()
        } else if self.buffer.readerIndex > 64 * 1_024 {
            self.buffer.discardReadBytes()
        }
    }

    /// Reads one frame's body.
    package static func decode(type: UInt8, body: ByteBuffer) throws(LinkError) -> LinkFrame {
        guard let known = LinkFrameType(rawValue: type) else {
            guard type >= LinkFrameType.skippableFrom else { throw LinkError(.malformed, "unknown frame type \(type)") }
            return .skipped(type: type)
        }
        var reader = BodyReader(body)
        let frame = try Self.decode(known, &reader)
        try reader.end()
        return frame
    }

    private static func decode(_ type: LinkFrameType, _ reader: inout BodyReader) throws(LinkError) -> LinkFrame {
        switch type {
        case .hello:
            return .hello(try self.hello(&reader))
        case .helloResponse:
            return .helloResponse(try self.helloResponse(&reader))
        case .position:
            return .position(nextSequence: try reader.linkInteger())
        case .publish:
            let batch = try self.records(&reader)
            guard batch.sequenced > 0 else { throw LinkError(.malformed, "a publish frame without QoS 1 or 2") }
            return .publish(batch)
        case .publishOnce:
            let batch = try self.records(&reader)
            guard batch.sequenced == 0 else {
                throw LinkError(.malformed, "QoS 1 or 2 message in an unsequenced frame")
            }
            return .publishOnce(batch)
        case .tableDelta:
            try self.table(&reader)
            return .tableDelta(firstSequence: try reader.linkInteger(), changes: try self.changes(&reader))
        case .snapshotBegin:
            try self.table(&reader)
            return .snapshotBegin(sequence: try reader.linkInteger(), count: try reader.linkInteger())
        case .snapshotEntries:
            try self.table(&reader)
            let entries = try self.changes(&reader)
            guard entries.allSatisfy({ $0.interest != nil }) else {
                throw LinkError(.malformed, "a removal within a snapshot")
            }
            return .snapshotEntries(entries)
        case .snapshotEnd:
            try self.table(&reader)
            return .snapshotEnd(digest: try reader.integer())
        case .retainedRecords:
            let flags = try reader.integer(as: UInt8.self)
            guard flags <= 1 else { throw LinkError(.malformed, "reserved flags of a retained frame are set") }
            return .retainedRecords(try self.records(&reader), isLast: flags & 1 == 1)
        case .heartbeat:
            return .heartbeat(
                LinkHeartbeat(
                    sequence: try reader.linkInteger(),
                    tableSequence: try reader.linkInteger(),
                    tableDigest: try reader.integer(),
                    retainedDigest: try reader.integer()
                )
            )
        case .completedJobs:
            var jobs: [UInt64] = []
            for _ in 0..<(try reader.count(bytesEach: 8)) { jobs.append(try reader.integer()) }
            return .completedJobs(jobs)
        case .waitingPublisher:
            return .waitingPublisher
        case .writeRequest:
            return .writeRequest
        case .verifiedPasswords:
            var digests: [UInt128] = []
            for _ in 0..<(try reader.count(bytesEach: 16)) { digests.append(try reader.integer()) }
            return .verifiedPasswords(digests)
        case .retiredDirectories:
            var directories: [RetiredDirectory] = []
            for _ in 0..<(try reader.count(bytesEach: 16)) {
                directories.append(RetiredDirectory(id: try reader.integer(), epoch: try reader.integer()))
            }
            return .retiredDirectories(directories)
        case .membership:
            return .membership(try MembershipMessage(&reader))
        case .outbox:
            return .outbox(try OutboxReport(&reader))
        case .backpressure:
            return .backpressure(try self.pressuredFilters(&reader))
        case .written:
            return .written(sequence: try reader.linkInteger())
        case .held:
            return .held(sequence: try reader.linkInteger())
        case .acknowledgement:
            return .acknowledgement(sequence: try reader.linkInteger(), tableSequence: try reader.linkInteger())
        case .snapshotRequest:
            try self.table(&reader)
            return .snapshotRequest
        case .retainedRequest:
            return .retainedRequest(digests: try self.digests(&reader))
        case .control:
            guard reader.remaining > 0 else { throw LinkError(.malformed, "an empty control frame") }
            return .control(reader.rest())
        case .close:
            return .close(LinkCloseReason(rawValue: try reader.integer()) ?? .stopping)
        case .checkRequest:
            return .checkRequest(try reader.linkInteger())
        case .checkReport:
            return .checkReport(try CheckReport(&reader))
        case .request:
            return .request(number: try reader.linkInteger(), try reader.line())
        case .response:
            let number = try reader.linkInteger()
            let flags = try reader.integer(as: UInt8.self)
            return .response(number: number, isLast: flags & 1 == 1, try reader.line())
        case .relay:
            return .relay(try self.relay(&reader))
        case .relayResponse:
            return .relayResponse(try self.relayResponse(&reader))
        case .clocks:
            return .clocks(LinkClocks(monotonic: try reader.integer(), wall: try reader.integer()))
        case .replication:
            return .replication(try ReplicationMessage(&reader))
        case .replicated:
            return .replicated(try ReplicationResponse(&reader))
        case .connections:
            return .connections(try self.connections(&reader))
        }
    }

    private static func hello(_ reader: inout BodyReader) throws(LinkError) -> LinkHello {
        guard try reader.integer(as: UInt32.self) == LinkProtocol.magic else {
            throw LinkError(.notALink, "wrong magic number")
        }
        let versionMin = try reader.integer(as: UInt8.self)
        let versionMax = try reader.integer(as: UInt8.self)
        let compression = try reader.integer(as: UInt8.self)
        let lane = try reader.integer(as: UInt8.self)
        let originEpoch = try reader.integer(as: UInt64.self)
        let targetEpoch = try reader.integer(as: UInt64.self)
        let stream = try reader.integer(as: UInt64.self)
        let origin = try reader.name()
        let target = try reader.name()
        let via = reader.remaining > 0 ? try reader.name() : nil
        var failoverRecord: LinkHello.FailoverRecord?
        if reader.remaining >= 17 {
            failoverRecord = LinkHello.FailoverRecord(
                epoch: try reader.integer(),
                batch: try reader.integer(),
                mayBeStale: try reader.integer(as: UInt8.self) == 1
            )
        }
        let linkedCount = failoverRecord != nil && reader.remaining >= 2 ? try reader.integer(as: UInt16.self) : 0
        // Ignore what a later version may add.
        _ = reader.rest()
        return LinkHello(
            versionMin: versionMin,
            versionMax: versionMax,
            compressionOffered: compression,
            lane: lane,
            origin: origin,
            originEpoch: originEpoch,
            target: target,
            targetEpoch: targetEpoch,
            stream: stream,
            via: via == origin ? nil : via,
            failoverRecord: failoverRecord?.epoch == 0 ? nil : failoverRecord,
            linkedCount: linkedCount
        )
    }

    private static func helloResponse(_ reader: inout BodyReader) throws(LinkError) -> LinkHelloResponse {
        guard try reader.integer(as: UInt32.self) == LinkProtocol.magic else {
            throw LinkError(.notALink, "wrong magic number")
        }
        guard let decision = LinkHelloResponse.Decision(rawValue: try reader.integer()) else {
            throw LinkError(.refused, "unknown reason code")
        }
        let version = try reader.integer(as: UInt8.self)
        guard let compression = LinkCompression(rawValue: try reader.integer()) else {
            throw LinkError(.malformed, "the compression method was not offered")
        }
        _ = try reader.integer(as: UInt8.self)
        let epoch = try reader.integer(as: UInt64.self)
        let sequence = try reader.integer(as: UInt64.self)
        let tableSequence = try reader.integer(as: UInt64.self)
        let frameBytesMax = try reader.integer(as: UInt32.self)
        let name = try reader.name()
        let connectionSerial: UInt64 = reader.remaining >= 8 ? try reader.integer(as: UInt64.self) : 0
        _ = reader.rest()
        return LinkHelloResponse(
            decision: decision,
            version: version,
            compression: compression,
            name: name,
            epoch: epoch,
            sequence: sequence,
            tableSequence: tableSequence,
            frameBytesMax: frameBytesMax,
            connectionSerial: connectionSerial
        )
    }

    private static func records(_ reader: inout BodyReader) throws(LinkError) -> RecordBatch {
        let count = try reader.count(bytesEach: RecordWalk.bytesMin + 1)
        let batch = try RecordWalk.count(reader.rest())
        guard batch.count == count else { throw LinkError(.malformed, "the number of records is wrong") }
        return batch
    }

    static func changes(_ reader: inout BodyReader) throws(LinkError) -> [TableChange] {
        let count = try reader.count(bytesEach: 3)
        var changes: [TableChange] = []
        changes.reserveCapacity(count)
        for _ in 0..<count {
            let interest = try reader.integer(as: UInt8.self)
            let length = try reader.linkInteger()
            guard interest & ~TableChange.persistentBit <= 2 || interest == LinkFrame.removed, length >= 1,
                length <= 65_535
            else {
                throw LinkError(.malformed, "invalid table entry")
            }
            var change = TableChange(
                filter: try reader.bytes(Int(length)),
                interest: interest == LinkFrame.removed ? nil : interest
            )
            if change.interest != nil, change.isShared {
                let members = try reader.linkInteger()
                guard members > 0, members < UInt64(TableChange.membersMax) else {
                    throw LinkError(.malformed, "invalid shared subscription member count \(members)")
                }
                change.members = UInt32(members)
            }
            changes.append(change)
        }
        return changes
    }

    private static func pressuredFilters(_ reader: inout BodyReader) throws(LinkError) -> [PressuredFilter] {
        var filters: [PressuredFilter] = []
        for _ in 0..<(try reader.count(bytesEach: 3)) {
            let condition = PressuredFilter.Condition(rawValue: try reader.integer())
            let filter: [UInt8] = try reader.bytes(try reader.count(bytesEach: 1))
            // The pointer does not leave the closure.
            guard let condition, filter.withUnsafeBytes({ TopicFilter.isValid($0, shared: condition == .busyGroup) })
            else {
                throw LinkError(.malformed, "invalid backpressure entry")
            }
            filters.append(PressuredFilter(condition, filter: filter))
        }
        return filters
    }

    private static func connections(_ reader: inout BodyReader) throws(LinkError) -> ConnectionPage {
        let count: Int = try reader.count(bytesEach: 16)
        var connections: [AcceptedConnection] = []
        connections.reserveCapacity(count)
        for _ in 0..<count {
            let client: UInt64 = try reader.integer()
            let connection: AcceptedConnection = AcceptedConnection(client: client, epoch: try reader.integer())
            guard connection.client == client else {
                throw LinkError(.malformed, "reserved bits of a client hash are set")
            }
            connections.append(connection)
        }
        var page: ConnectionPage = ConnectionPage(connections: connections, serial: try reader.linkInteger())
        guard reader.remaining > 0 else { return page }
        page.isDirect = try reader.flag()
        let receiptCount: Int = try reader.count(bytesEach: 9)
        guard page.isDirect || receiptCount > 0 else { throw LinkError(.malformed, "trailing bytes in a frame") }
        for _ in 0..<receiptCount {
            page.receipts.append(ConnectionPosition(node: try reader.integer(), serial: try reader.linkInteger()))
        }
        return page
    }

    private static func digests(_ reader: inout BodyReader) throws(LinkError) -> [UInt64] {
        guard reader.remaining == LinkProtocol.retainedBuckets * 8 else {
            throw LinkError(.malformed, "a request for retained messages without its 256 digests")
        }
        var digests: [UInt64] = []
        digests.reserveCapacity(LinkProtocol.retainedBuckets)
        for _ in 0..<LinkProtocol.retainedBuckets { digests.append(try reader.integer()) }
        return digests
    }

    private static func table(_ reader: inout BodyReader) throws(LinkError) {
        let table = try reader.integer(as: UInt8.self)
        guard table == LinkProtocol.subscriptionsTable else { throw LinkError(.malformed, "unknown table \(table)") }
    }
}
