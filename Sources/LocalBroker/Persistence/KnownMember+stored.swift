import NIOCore
package import Support

extension KnownMember {
    static let settingName = "members"
    /// Precedes the name on an additional line for a member that has left. Earlier releases skip it as malformed.
    private static let leftPrefix: String = "left - "

    /// Reads a line of `setting`; nil if it is malformed.
    private init?(_ line: Substring) {
        let fields = line.split(separator: " ", maxSplits: 2)
        guard fields.count == 3, let port = Int(fields[1]) else { return nil }
        self.init(name: String(fields[2]), host: String(fields[0]), port: port)
    }

    static func read(_ setting: Stored.Setting) -> [KnownMember] {
        let lines: [Substring] = setting.value.split(separator: "\n")
        return lines.compactMap { (line: Substring) -> KnownMember? in
            guard var member: KnownMember = KnownMember(line) else { return nil }
            let marker: String = Self.leftPrefix + member.name
            member.hasLeft = lines.contains(where: { $0 == marker })
            return member
        }
    }

    /// Encodes all members in one value, with a line for each: host, port and name. Names with line breaks are skipped.
    static func setting(_ members: [KnownMember]) -> Stored.Setting {
        let lines = members.filter { !$0.name.isEmpty && !$0.name.contains(where: \.isNewline) }
            .flatMap { (member: KnownMember) -> [String] in
                let line: String = "\(member.host) \(member.port) \(member.name)"
                return member.hasLeft ? [line, Self.leftPrefix + member.name] : [line]
            }
        return Stored.Setting(name: self.settingName, value: lines.joined(separator: "\n"))
    }
}

extension Broker {
    /// The members stored last, by this process or an earlier one; none if nothing is stored.
    package var storedMembers: [KnownMember] { self.storage?.host.knownMembers ?? [] }

    /// Stores the cluster's members for the next start. Safe on any thread.
    package func keep(members: [KnownMember]) {
        guard self.storage != nil else { return }
        let shard = self.shards[Shard.linkShard]
        shard.eventLoop.execute { shard.value.journal.store(.put(.setting(KnownMember.setting(members)))) }
    }
}
