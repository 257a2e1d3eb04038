import DunlinControl

/// How mosquitto's listeners and bridges correspond to those of the node that receives an import.
struct ImportTarget {
    var portsWithoutAuthentication: [Int] = []
    var bridges: [SessionsRequest.Bridge] = []
    /// The names of the node's bridges, by the local client IDs of mosquitto's.
    var bridgeNames: [String: String] = [:]

    /// The bridge that continues a session of mosquitto's; nil if there is none, or more than one could.
    func bridge(for clientID: String, filters: [String]) -> String? {
        if let name: String = self.bridgeNames[clientID] { return name }
        let byID: [SessionsRequest.Bridge] = self.bridges.filter { "local.\($0.clientID)" == clientID }
        let byRules: [SessionsRequest.Bridge] = (byID.isEmpty ? self.bridges : byID).filter {
            Set($0.filters) == Set(filters) && !self.bridgeNames.values.contains($0.name)
        }
        return [byID, byRules].first { $0.count == 1 }?.first?.name
    }
}
