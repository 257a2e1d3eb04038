/// A port that a setting opens, for finding conflicts without resolving names.
struct PortClaim {
    var key: String
    var port: Port
    /// Nil for all addresses.
    var host: String?
    var ipVersion: ListenerIPVersion?

    /// Nil if both IP versions may be used.
    private var effectiveVersion: ListenerIPVersion? {
        guard self.ipVersion == nil, let host: String = self.host, host != "::" else { return self.ipVersion }
        return ListenerIPVersion.ofAddress(host)
    }

    func conflicts(with other: PortClaim) -> Bool {
        guard self.port == other.port, BindAddress.overlap(self.host, other.host) else { return false }
        guard let own: ListenerIPVersion = self.effectiveVersion else { return true }
        return (other.effectiveVersion ?? own) == own
    }
}
