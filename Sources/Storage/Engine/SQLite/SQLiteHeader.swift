#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The fields of a database's header.
struct SQLiteHeader: Equatable {
    var applicationID: Int32
    /// The format's version.
    var version: Int
    /// Whether the database has never had a schema.
    var isEmpty: Bool

    init(applicationID: Int32, version: Int, isEmpty: Bool) {
        self.applicationID = applicationID
        self.version = version
        self.isEmpty = isEmpty
    }

    /// Reads the header from the file, without opening the database: SQLite would create files next to it, and another
    /// process may be using it.
    ///
    /// - Returns: nil if there is no file or it is not a database.
    init?(ofFile path: String) {
        guard let file = fopen(path, "r") else { return nil }
        defer { fclose(file) }
        var bytes = [UInt8](repeating: 0, count: 100)
        guard fread(&bytes, 1, bytes.count, file) == bytes.count else { return nil }
        self.init(bytes)
    }

    /// - Parameter bytes: the file's first 100 bytes; see SQLite's description of its file format.
    init?(_ bytes: [UInt8]) {
        guard bytes.count == 100, bytes.starts(with: Array("SQLite format 3\0".utf8)) else { return nil }
        let number = { (offset: Int) in bytes[offset..<offset + 4].reduce(UInt32(0)) { $0 << 8 | UInt32($1) } }
        // The number at offset 40 increases with every change of the schema.
        self.isEmpty = number(40) == 0
        self.version = Int(Int32(bitPattern: number(60)))
        self.applicationID = Int32(bitPattern: number(68))
    }
}
