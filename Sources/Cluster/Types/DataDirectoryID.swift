/// Identifies a data directory. The identifier does not depend on the clock at the time of the directory's creation.
package struct DataDirectoryID: Hashable, Sendable, LosslessStringConvertible {
    /// A random number.
    package var value: UInt64
    /// The directory from which this directory's data was taken, for example by restoring a backup.
    package var origin: UInt64?

    package init(value: UInt64, origin: UInt64? = nil) {
        self.value = value
        self.origin = origin
    }

    package init?(_ text: String) {
        let parts: [UInt64?] = text.split(separator: ".").map { UInt64($0, radix: 36) }
        guard (1...2).contains(parts.count), !parts.contains(nil), let value: UInt64 = parts[0] else { return nil }
        self.init(value: value, origin: parts.count == 2 ? parts[1] : nil)
    }

    package var description: String {
        [self.value, self.origin].compactMap { $0 }.map { String($0, radix: 36) }.joined(separator: ".")
    }

    /// Whether this directory is `other`, or has its data from `other`.
    package func continues(_ other: UInt64) -> Bool { self.value == other || self.origin == other }
}
