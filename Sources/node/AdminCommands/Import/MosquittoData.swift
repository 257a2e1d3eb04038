import ArgumentParser
import NIOCore
import Support

/// mosquitto's database and users, read in advance because the node's user may not be allowed to read them.
package struct MosquittoData: Sendable {
    private var database: (path: String, records: MosquittoDatabase)?
    private var users: (path: String, plan: ImportPlan)?
    /// Identifies the content of the database.
    package private(set) var fingerprint: String = "none"

    /// - Throws: the exit status 1, after printing why a file cannot be used.
    package init(databaseFile: String?, usersFile: String?) throws {
        self.users = try usersFile.map { ($0, try UserImportCommand.read($0)) }
        guard let path: String = databaseFile else { return }
        (self.fingerprint, self.database) = try ImportOptions.read(path) { bytes in
            ("\(bytes.count)-\(CRC32.checksum(bytes))", (path, try MosquittoDatabase(ByteBuffer(bytes: bytes))))
        }
    }

    /// Blocks until the node has stored everything, and prints the counts.
    ///
    /// - Parameter options: further options of `node import`.
    package func send(toSocket socket: String, options: [String], isDryRun: Bool) throws {
        let common: [String] = ["--node", socket] + (isDryRun ? ["--dry-run"] : [])
        if let users { try UserImportCommand.parse(common + ["--", users.path]).run(users.plan) }
        guard let database else { return }
        try ImportCommand.parse(common + options + ["--", database.path]).run(database.records, isAuthoritative: true)
    }
}
