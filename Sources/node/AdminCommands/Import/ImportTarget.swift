import DunlinControl

/// How mosquitto's listeners and bridges correspond to those of the node that receives an import.
struct ImportTarget {
    var portsWithoutAuthentication: [Int] = []
    var bridges: [SessionsRequest.Bridge] = []
    /// The names of the node's bridges, keyed by the local client IDs of mosquitto's bridges.
    var bridgeNames: [String: String] = [:]

    /// The node's bridge that takes over the session of a mosquitto bridge; nil if none matches, or more than one does.
    func bridge(for clientID: String, filters: [String]) -> String? {
        if let name: String = self.bridgeNames[clientID] { return name }
        let byID: [SessionsRequest.Bridge] = self.bridges.filter { "local.\($0.clientID)" == clientID }
        let byRules: [SessionsRequest.Bridge] = (byID.isEmpty ? self.bridges : byID).filter {
            Set($0.filters) == Set(filters) && !self.bridgeNames.values.contains($0.name)
        }
        return [byID, byRules].first { $0.count == 1 }?.first?.name
    }
}
