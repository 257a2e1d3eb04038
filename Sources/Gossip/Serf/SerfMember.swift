/// A member in Serf's wire format. It is sent in response to an agent that asks which node holds its name.
struct SerfMember: Sendable {
    /// The name of the agent's query, whose payload is the contested node name. The agent keeps running if most
    /// responses contain its own address.
    static let queryName = "_serf_conflict"

    /// The member statuses, numbered as in Serf.
    private enum Status: UInt8 {
        case alive = 1
        case left = 3
        case failed = 4
    }

    private let peer: Peer
    /// The tags may be omitted to save space, because agents check only the address.
    var tags: [String: String]

    init(_ peer: Peer) {
        self.peer = peer
        self.tags = peer.tags
    }

    private var status: Status {
        switch self.peer.state {
        case .alive, .suspect: .alive
        case .dead: .failed
        case .left: .left
        }
    }

    /// The payload of the response.
    func encoded() -> [UInt8] {
        let versions = self.peer.versions.bytes
        var writer = MessagePackWriter()
        writer.writeByte(SerfMessageType.conflictResponse.rawValue)
        writer.writeMap(count: 11)
        writer.write("Addr", self.peer.address.bytes)
        writer.write("DelegateCur", versions[5])
        writer.write("DelegateMax", versions[4])
        writer.write("DelegateMin", versions[3])
        writer.write("Name", self.peer.name)
        writer.write("Port", self.peer.address.port)
        writer.write("ProtocolCur", versions[2])
        writer.write("ProtocolMax", versions[1])
        writer.write("ProtocolMin", versions[0])
        writer.write("Status", self.status.rawValue)
        writer.writeText("Tags")
        writer.writeMap(count: self.tags.count)
        for (key, value) in self.tags.sorted(by: { $0.key < $1.key }) {
            writer.writeText(key)
            writer.writeText(value)
        }
        return writer.bytes
    }
}
