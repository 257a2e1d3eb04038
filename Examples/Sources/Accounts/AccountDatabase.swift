import GRDB
import LocalBroker

/// The users, with their password hashes and permissions.
struct AccountDatabase: Sendable {
    struct Account: Sendable {
        var hash: PasswordHash
        var grant: TopicGrant
    }

    private let queue: DatabaseQueue

    init(path: String) throws {
        self.queue = try DatabaseQueue(path: path)
        try self.queue.write { database in
            try database.execute(
                sql: """
                    CREATE TABLE IF NOT EXISTS account (name TEXT PRIMARY KEY, hash TEXT NOT NULL);
                    CREATE TABLE IF NOT EXISTS permission (name TEXT NOT NULL, action TEXT NOT NULL, filter TEXT NOT NULL);
                    CREATE INDEX IF NOT EXISTS permission_name ON permission (name);
                    """
            )
        }
    }

    /// Nil if there is no such user.
    func account(of name: String) async throws -> Account? {
        try await self.queue.read { database in
            guard
                let text = try String.fetchOne(
                    database,
                    sql: "SELECT hash FROM account WHERE name = ?",
                    arguments: [name]
                )
            else { return nil }
            var grant = TopicGrant()
            let rows = try Row.fetchAll(
                database,
                sql: "SELECT action, filter FROM permission WHERE name = ?",
                arguments: [name]
            )
            for row in rows {
                let (action, filter): (String, String) = (row["action"], row["filter"])
                if action == "publish" { grant.publish.append(filter) } else { grant.subscribe.append(filter) }
            }
            return Account(hash: try PasswordHash(text), grant: grant)
        }
    }

    /// Adds a user, or replaces one.
    func add(_ name: String, password: String, _ grant: TopicGrant) async throws {
        // Hashing is slow, so it is done before the database is locked.
        let hash = try await PasswordHash.hash(password).description
        try await self.queue.write { database in
            try database.execute(sql: "INSERT OR REPLACE INTO account VALUES (?, ?)", arguments: [name, hash])
            try database.execute(sql: "DELETE FROM permission WHERE name = ?", arguments: [name])
            for (action, filters) in [("publish", grant.publish), ("subscribe", grant.subscribe)] {
                for filter in filters {
                    try database.execute(
                        sql: "INSERT INTO permission VALUES (?, ?, ?)",
                        arguments: [name, action, filter]
                    )
                }
            }
        }
    }
}
