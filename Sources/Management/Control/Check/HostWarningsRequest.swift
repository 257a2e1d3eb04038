import LocalBroker
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Asks what the operator should correct on a node's host, for `node check`.
package struct HostWarningsRequest: ControlRequest {
    package static let command: String = "medium"

    package struct Response: Codable, Sendable {
        private static let keepalivedFile: String = "/etc/keepalived/keepalived.conf"

        /// The data directory is on an unsuitable file system.
        package var warning: String?
        /// `keepalived.conf` needs a repair.
        package var keepalived: String?

        package init(of node: IdentityRequest.Response, hasVirtualAddress: Bool) {
            if let path = node.data {
                self.warning = DataMedium.of(directory: path)?.warning(
                    about: "The data directory \(path) of \(node.name)"
                )
            }
            guard hasVirtualAddress, Self.hasRefusedScript else { return }
            self.keepalived = """
                \(Self.keepalivedFile) of \(node.name) runs /bin/sh, which keepalived 2.3 (Debian 13) refuses, so idle \
                clients are not reset when the address moves. Run "\(ProgramName.current) init --force" there, or write \
                /usr/bin/sh instead.
                """
        }

        /// Whether `keepalived.conf` runs `/bin/sh`, as configured by releases before 0.7.0, on a system where `/bin`
        /// is a symbolic link. keepalived 2.3 refuses such a command.
        private static var hasRefusedScript: Bool {
            var status = stat()
            guard lstat("/bin", &status) == 0, status.st_mode & S_IFMT == S_IFLNK,
                let text = try? FileContents.readText(Self.keepalivedFile)
            else { return false }
            return text.split(whereSeparator: \.isNewline).contains {
                $0.split(whereSeparator: \.isWhitespace).starts(with: ["notify_backup", "\"/bin/sh"])
            }
        }
    }

    /// The warnings of this node and its peers; nil if there are none.
    package static func warnings(of node: StatusCollector, hasVirtualAddress: Bool) async -> [String]? {
        let own = Response(of: node.identity, hasVirtualAddress: hasVirtualAddress)
        let responses = [own] + (await node.queryPeers(HostWarningsRequest())).responses.map(\.body)
        let warnings = responses.flatMap { [$0.warning, $0.keepalived] }.compactMap(\.self)
        return warnings.isEmpty ? nil : warnings
    }
}
