/// The roles that make a user a *station*: a remote site whose bridge reports its health to this cluster.
package enum StationRole {
    /// The role of enrolled stations, which may use the topics below their own names.
    package static let name: String = "station"
    package static let rules: DirectoryRole = DirectoryRole(read: ["%u/#"], write: ["%u/#"])

    /// The role of one station that was configured by hand. Its only rule allows the station's health topic.
    package static func name(ofManual station: String) -> String { "\(Self.name)/\(station)" }

    package static func defaultHealthTopic(of station: String) -> String { "\(station)/health" }
}

extension Directory {
    /// The stations' health topics, by user name. If there are stations, this takes time in proportion to all users.
    package var stations: [String: String] {
        let prefix: String = StationRole.name(ofManual: "")
        guard self.index.grants.keys.contains(where: { $0.name == StationRole.name || $0.name.hasPrefix(prefix) })
        else { return [:] }
        var topics: [String: String] = [:]
        for key in self.buckets.lazy.flatMap({ $0.keys }) where key.kind == .user {
            let roles: [String] = self.versions(of: key).users.flatMap { $0.roles }
            let manual: String = StationRole.name(ofManual: key.name)
            if roles.contains(manual), let topic: String = self.index.roles[.role(manual)]?.rules.first?.write.first {
                topics[key.name] = topic
            } else if roles.contains(StationRole.name) {
                topics[key.name] = StationRole.defaultHealthTopic(of: key.name)
            }
        }
        return topics
    }
}
