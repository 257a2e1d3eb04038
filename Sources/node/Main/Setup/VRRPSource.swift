import DunlinControl

/// Edits the line of a `keepalived.conf` that names the address at which this host sends and receives VRRP.
///
/// Without that line, keepalived uses the interface's first address. The line is added only if the interface has several
/// addresses, because keepalived 2.2 never recovers if it starts before the named address exists. Only the systemd
/// drop-in file prevents that.
struct VRRPSource {
    static let keyword: String = "unicast_src_ip"

    private var lines: [String]
    /// The lines of the VRRP instance whose peer is the other gateway.
    private var instance: Range<Int> {
        guard let peer = self.lines.firstIndex(where: { Self.words($0).contains("$OTHER") && !Self.isComment($0) }),
            let start = self.lines[..<peer].lastIndex(where: { Self.words($0).first == "vrrp_instance" })
        else { return 0..<0 }
        return start..<(self.lines[peer...].firstIndex { $0.hasPrefix("}") } ?? self.lines.count)
    }

    /// The line that is in effect, or else one that is commented out.
    private var index: Int? {
        self.instance.first { self.lines[$0].contains("cast_src_ip") && !Self.isComment(self.lines[$0]) }
            ?? self.instance.first { Self.words(self.lines[$0]).first == "#" + Self.keyword }
    }

    init(in text: String) {
        self.lines = SettingsText(text).lines
    }

    var text: String { self.lines.map { $0 + "\n" }.joined() }

    /// The address on the line, even if that is commented out. Nil if the operator uses a variable or a condition.
    var address: String? {
        self.index.flatMap { Self.words(self.lines[$0]).dropFirst().first }.flatMap { IPv4Address($0)?.description }
    }

    mutating func disable() {
        guard let index, let address else { return }
        self.lines[index] = "    #\(Self.keyword) \(address)"
    }

    /// Restores the sample's placeholder on a line that is commented out.
    mutating func clearIfDisabled() {
        guard let index, self.address != nil, Self.isComment(self.lines[index]) else { return }
        self.lines[index] = "    #\(Self.keyword) ADDRESS"
    }

    /// Sets the source address to the first candidate that the interface has. A missing or commented-out line is
    /// enabled only if the interface has several addresses.
    mutating func choose(from candidates: [String], among available: [String]) {
        let own = candidates.first(where: available.contains)
        if let index, !Self.isComment(self.lines[index]) {
            guard let address, let own else { return }
            self.lines[index] = self.lines[index].replacing(address, with: own)
        } else if let own, available.count > 1 {
            let line = "    \(Self.keyword) \(own)"
            if let index {
                self.lines[index] = line
            } else if let start = self.instance.first {
                self.lines.insert(
                    line,
                    at: self.instance.first { Self.words(self.lines[$0]).first == "unicast_peer" } ?? start + 1
                )
            }
        } else {
            self.clearIfDisabled()
        }
    }

    private static func words(_ line: String) -> [String] {
        line.split(whereSeparator: \.isWhitespace).map(String.init)
    }

    private static func isComment(_ line: String) -> Bool { "#!".contains(line.first { !$0.isWhitespace } ?? "#") }
}
