import Logging
import NIOConcurrencyHelpers
import Support

extension SQLiteStorage {
    /// Logs what was wrong with the data directory when it was opened.
    func logFindings(in directory: String, to logger: Logger) {
        let file: String = "\(directory)/\(SQLiteStorage.fileName)"
        if let corruption: Corruption = self.corruption {
            let outcome: String = corruption.path == file ? "has been repaired in place" : "has been moved aside"
            logger.error(
                "the database was corrupt and \(outcome); recovered \(corruption.recoveredValues) records",
                metadata: ["damage": "\(corruption.reason)", "file": "\(corruption.path)"]
            )
        }
        if let name: String = self.missingLog {
            logger.warning(
                """
                the database was copied from a running node without its write-ahead log; the latest changes are missing; \
                to recover them, stop this node and copy the data again with '\(ProgramName.current) backup', or copy \
                all files while the source node is stopped
                """,
                metadata: ["file": "\(file)", "missing": "\(directory)/\(name)"]
            )
        }
        if self.hadIncompleteLog {
            logger.warning(
                """
                the change log ends in an incomplete write; this is normal after a power failure, and otherwise means \
                that the disk has lost the latest changes
                """,
                metadata: ["directory": "\(directory)"]
            )
        }
        if self.wasMissing {
            logger.warning(
                "the data directory has been used before, but its database is missing; starting with an empty one",
                metadata: ["file": "\(file)"]
            )
        }
    }
}

/// Safe on any thread.
extension Broker {
    /// Whether the stored sessions may lack something that an existing replica has, because the database was repaired.
    package var isStorageIncomplete: Bool { self.storage?.host.isIncomplete ?? false }

    /// Call when a replica of this process is in sync. It clears the mark that a database repair has left. Any earlier
    /// replica has been promoted by now, so the next start can rely on the stored batch position again.
    package func onReplicaInSync() {
        guard self.isStorageIncomplete else { return }
        self.shared.mailboxes[Shard.linkShard].post(
            .command { $0.journal.store(.delete(.setting(Stored.Setting.incompleteMarkName))) }
        )
    }

    /// Checks this node's database for corruption, because a replica differs from it. If the database is at fault, the
    /// corruption must be found before the replica is overwritten.
    package func onReplicaDiffers() {
        self.storage?.host.checkInBackground()
    }

    /// A replica in this node's data directory is corrupt.
    package func onCorruptReplica(_ corruption: SQLiteStorage.Corruption) {
        self.shared.configuration.logger.error(
            "a stored replica is corrupt; it will be written again; check the disk",
            metadata: ["damage": "\(corruption.reason)", "file": "\(corruption.path)"]
        )
        self.storage?.host.corruption.withLockedValue { $0 = corruption }
    }

    /// An operator has dismissed the alert about corrupt data.
    package func forgetCorruption() {
        self.storage?.host.corruption.withLockedValue { $0 = nil }
    }
}
