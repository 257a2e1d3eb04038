package import LocalBroker

/// The state of the storage.
package struct StorageSection: StatusSection {
    /// The storage is full, or its disk is failing.
    package var failing: Bool
    package var writes: UInt64
    package var changes: UInt64
    package var failures: UInt64
    package var writeSeconds: Double
    package var corruption: Corruption?
    /// Why the disk is failing; nil if it works, even if it is full.
    package var error: String?
    /// The bytes that the process has written to disks; nil if the system does not count them.
    package var writtenBytes: UInt64?
    package var writtenBytesPerDay: UInt64?

    /// A corrupt database: the node's own at startup, or a replica.
    package struct Corruption: Codable, Equatable, Sendable {
        package var reason: String
        package var file: String
        package var kept: Int
    }

    package enum CodingKeys: String, CodingKey {
        case failing, writes, changes, failures
        case corruption = "damage"
        case error
        case writeSeconds = "write_seconds"
        case writtenBytes = "written_bytes"
        case writtenBytesPerDay = "written_bytes_per_day"
    }

    package var text: String {
        let microseconds = self.writes == 0 ? 0 : Int(self.writeSeconds * 1_000_000) / Int(clamping: self.writes)
        var rows = [
            ("state", self.error.map { "failing: \($0)" } ?? (self.failing ? "writes are failing; see the log" : "ok")),
            ("writes", "\(self.writes) (\(self.changes) changes), \(microseconds) µs per write"),
            ("failures", "\(self.failures)"),
        ]
        if let writtenBytesPerDay {
            rows.append(("written", "\(StatusText.bytes(Int(clamping: writtenBytesPerDay))) per day"))
        }
        if let corruption {
            rows.append(
                ("corruption", "\(corruption.reason); \(corruption.kept) records recovered from \(corruption.file)")
            )
        }
        return StatusText.section("storage", rows)
    }
}

extension StorageSection {
    package init(_ status: StorageStatus) {
        let seconds = status.statistics.duration / .seconds(1)
        self.init(
            failing: status.isFailing,
            writes: status.statistics.batches,
            changes: status.statistics.changes,
            failures: status.statistics.failures,
            writeSeconds: seconds,
            corruption: status.corruption.map {
                Corruption(reason: $0.reason, file: $0.path, kept: $0.recoveredValues)
            },
            error: status.health.reason
        )
    }
}
