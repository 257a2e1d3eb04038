import CDunlinSQLite

/// A failure of SQLite.
struct DatabaseError: Error, CustomStringConvertible {
    /// The failures that have a remedy of their own.
    enum Kind {
        case corrupt
        case full
        case readOnly
        case cannotOpen
        case interrupted
        case other
    }

    /// The extended result code.
    let code: CInt
    let message: String

    init(_ code: CInt, _ message: String) {
        self.code = code
        self.message = message
    }

    /// - Parameter connection: the connection that has just failed, which has a more detailed message than the code.
    init(_ code: CInt, of connection: OpaquePointer?) {
        self.init(code, String(cString: connection == nil ? sqlite3_errstr(code) : sqlite3_errmsg(connection)))
    }

    static func corruption(_ message: String) -> DatabaseError { DatabaseError(SQLITE_CORRUPT, message) }

    var kind: Kind {
        switch self.code & 0xff {
        case SQLITE_CORRUPT, SQLITE_NOTADB: .corrupt
        case SQLITE_FULL: .full
        case SQLITE_READONLY: .readOnly
        case SQLITE_CANTOPEN: .cannotOpen
        case SQLITE_INTERRUPT: .interrupted
        default: .other
        }
    }

    /// Whether the disk may have failed to return a block.
    var isUnreadable: Bool {
        // The numbers stand for SQLITE_IOERR_READ, SQLITE_IOERR_DATA and SQLITE_IOERR_CORRUPTFS, macros that Swift does
        // not import. 0 is included because opening a database reports only the primary code.
        self.code & 0xff == SQLITE_IOERR && [0, 1, 32, 33].contains(self.code >> 8)
    }

    /// Whether a statement does not match the database's schema. The statements are fixed, so the schema must be
    /// corrupt.
    var isSchemaMismatch: Bool { self.code == SQLITE_ERROR }

    var description: String { "\(self.message) (SQLite \(self.code))" }
}
