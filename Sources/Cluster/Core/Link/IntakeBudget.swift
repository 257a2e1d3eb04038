import DunlinClusterTypes
import NIOCore

/// Limits how much an incoming link processes in one turn, because the clients of its event loop wait meanwhile.
///
/// A limit in bytes is not enough: tables, retained messages and session lists have short entries, and each needs a
/// lookup.
package struct IntakeBudget {
    private static let bytesMax = 4 << 20
    private static let tableEntriesMax = 2_048
    private static let controlBytesMax = 32 << 10

    private var bytes = 0
    private var tableEntries = 0
    private var controlBytes = 0

    package init() {}

    package var isSpent: Bool {
        self.bytes >= Self.bytesMax || self.tableEntries >= Self.tableEntriesMax
            || self.controlBytes >= Self.controlBytesMax
    }

    package mutating func spend(decompressedBytes count: Int) {
        self.bytes += count
    }

    package mutating func spend(on frame: LinkFrame) {
        switch frame {
        case .snapshotEntries(let entries), .tableDelta(_, let entries), .membership(.routes(let entries)):
            self.tableEntries += entries.count
        case .connections(let page): self.tableEntries += page.connections.count
        case .retainedRecords(let batch, _): self.tableEntries += batch.count
        case .control(let body): self.controlBytes += body.readableBytes
        default: break
        }
    }
}
