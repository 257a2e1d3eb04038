package import LocalBroker

/// The state of the storage.
package struct StorageSection: StatusSection {
    /// Something could not be stored, and nothing has been stored since.
    package var failing: Bool
    package var writes: UInt64
    package var changes: UInt64
    package var failures: UInt64
    package var writeSeconds: Double
    package var damage: Damage?

    /// A database that was found damaged when the node started.
    package struct Damage: Codable, Equatable, Sendable {
        package var reason: String
        package var file: String
        package var kept: Int
    }

    package enum CodingKeys: String, CodingKey {
        case failing, writes, changes, failures, damage
        case writeSeconds = "write_seconds"
    }

    package var text: String {
        let microseconds = self.writes == 0 ? 0 : Int(self.writeSeconds * 1_000_000) / Int(clamping: self.writes)
        var rows = [
            ("state", self.failing ? "writes are failing; see the log" : "ok"),
            ("writes", "\(self.writes) (\(self.changes) changes), \(microseconds) µs per write"),
            ("failures", "\(self.failures)"),
        ]
        if let damage {
            let kept = "\(damage.kept) records recovered; the corrupt database was moved to \(damage.file)"
            rows.append(("corruption", "found at startup: \(damage.reason); \(kept)"))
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
            damage: status.damage.map { Damage(reason: $0.reason, file: $0.path, kept: $0.kept) }
        )
    }
}
