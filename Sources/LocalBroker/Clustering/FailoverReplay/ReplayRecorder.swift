import Protocol
import Synchronization

/// Collects a shard's matching messages into pages for the node's `ReplayBuffer`.
///
/// Owned by the shard's event loop. It runs for every message, so it writes to raw memory after checking the size. Its
/// properties have no exclusivity checks, because nothing that it calls uses them.
final class ReplayRecorder {
    private static var pageBytes: Int { 16 << 10 }

    let replay: FailoverReplay
    private let filters: FilterList
    @exclusivity(unchecked) private var page: [UInt8] = []
    @exclusivity(unchecked) private var count: Int = 0
    @exclusivity(unchecked) private var lastTime: UInt64 = 0
    @exclusivity(unchecked) private var lastID: MessageID

    init(_ replay: FailoverReplay, stream: UInt64) {
        (self.replay, self.filters) = (replay, replay.filters)
        self.lastID = MessageID(stream: stream, sequence: MessageID.replayOnlyBit)
    }

    /// Records a message that matches the filters. It also ensures that the message has an identity, by which a
    /// subscriber's node recognizes the live copy.
    func record(_ message: inout MessageView, from publisher: Session?, at time: UInt64) {
        guard self.filters.match(message.topic) else { return }
        if !message.id.isPresent {
            self.lastID.sequence &+= 1
            message.id = self.lastID
        }
        let size = ReplayBuffer.headerBytes &+ MessageRecord.size(of: message)
        if size > self.page.count &- self.count { self.beginPage(for: size) }
        let (start, publisher) = (self.count, publisher?.publisherHash ?? 0)
        (self.count, self.lastTime) = (start &+ size, time)
        self.page.withUnsafeMutableBufferPointer { page in
            guard let entry = page.baseAddress.map({ UnsafeMutableRawPointer($0) + start }) else { return }
            let record = UnsafeMutableRawBufferPointer(
                start: entry + ReplayBuffer.headerBytes,
                count: size &- ReplayBuffer.headerBytes
            )
            entry.storeBytes(of: UInt32(truncatingIfNeeded: record.count).littleEndian, as: UInt32.self)
            entry.storeBytes(of: time.littleEndian, toByteOffset: 4, as: UInt64.self)
            entry.storeBytes(of: publisher.littleEndian, toByteOffset: 12, as: UInt64.self)
            MessageRecord.write(message, qos: message.qos, to: record, false)
        }
    }

    /// Appends the current page to the node's buffer. A nearly full page is not copied.
    func flush() {
        guard self.count > 0 else { return }
        var page = exchange(&self.page, with: [])
        let unused = page.count - exchange(&self.count, with: 0)
        page.removeLast(unused)
        self.replay.append(
            page: unused <= Self.pageBytes / 16 ? page : page.withUnsafeBytes { [UInt8]($0) },
            at: self.lastTime
        )
    }

    @inline(never)
    private func beginPage(for size: Int) {
        self.flush()
        let length = max(size, Self.pageBytes)
        // `flush` removes the bytes that were never written.
        self.page = [UInt8](unsafeUninitializedCapacity: length) { _, count in count = length }
    }
}

@available(*, unavailable)
extension ReplayRecorder: Sendable {}
