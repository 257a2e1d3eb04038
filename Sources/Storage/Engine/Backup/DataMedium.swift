import DunlinFiles

/// Recognizes file systems that are unsuitable for a data directory.
package enum DataMedium: Equatable, Sendable {
    /// A file system in memory, or an overlay whose changes go to memory, as on a read-only Raspberry Pi image.
    case memory
    case btrfs

    private struct Mount {
        let point: String
        let type: Substring
        let source: Substring
        /// Where an overlay keeps its changes.
        let upperDirectory: String?

        /// - Parameter line: from `/proc/self/mountinfo`.
        init?(_ line: Substring) {
            let fields = line.split(separator: " ")
            guard let dash = fields.firstIndex(of: "-"), dash > 4, dash + 3 < fields.count else { return nil }
            (self.point, self.type, self.source) = (Self.path(fields[4]), fields[dash + 1], fields[dash + 2])
            let option = fields[dash + 3].split(separator: ",").first { $0.hasPrefix("upperdir=") }
            self.upperDirectory = option.map { Self.path($0.dropFirst("upperdir=".count)) }
        }

        private static func path(_ field: Substring) -> String { String(field).replacing("\\040", with: " ") }
    }

    /// The directory in which raspi-config's initramfs keeps an overlay's changes. It is in a tmpfs that the running
    /// system does not see.
    private static let raspberryPiOverlay: String = "/upper/data"

    /// Nil for an ordinary disk, or if the medium cannot be determined. The directory need not exist yet.
    package static func of(directory: String) -> DataMedium? {
        var existing = directory
        while FileCopy.realPath(existing) == nil, let slash = existing.lastIndex(of: "/") {
            existing = slash == existing.startIndex ? "/" : String(existing[..<slash])
        }
        guard let path = FileCopy.realPath(existing), let table = try? FileContents.read("/proc/self/mountinfo") else {
            return nil
        }
        return Self.of(path, mountTable: String(decoding: table, as: UTF8.self))
    }

    /// - Parameter path: absolute, without symbolic links.
    static func of(_ path: String, mountTable: String) -> DataMedium? {
        let mounts = mountTable.split(separator: "\n").compactMap(Mount.init)
        func mount(of path: String) -> Mount? {
            // Of two mounts at one point, the later hides the earlier.
            mounts.reversed().filter { $0.point == "/" || (path + "/").hasPrefix($0.point + "/") }
                .max { $0.point.count < $1.point.count }
        }
        guard let own = mount(of: path) else { return nil }
        guard own.upperDirectory != Self.raspberryPiOverlay else { return .memory }
        let medium = own.upperDirectory.flatMap(mount(of:)) ?? own
        if ["tmpfs", "ramfs"].contains(medium.type)
            || ["/dev/zram", "/dev/ram"].contains(where: medium.source.hasPrefix)
        {
            return .memory
        }
        return medium.type == "btrfs" ? .btrfs : nil
    }

    /// - Parameter subject: names the directory, as the start of a sentence.
    package func warning(about subject: String) -> String {
        switch self {
        case .memory:
            "\(subject) is in memory, so a power cut at the site loses every message and user. Mount a disk there."
        case .btrfs:
            "\(subject) is on btrfs, which multiplies the writes and wears out flash memory. Use ext4 on an SD card or eMMC."
        }
    }
}
