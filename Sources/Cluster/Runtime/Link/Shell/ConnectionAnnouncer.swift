import DunlinClusterCore
import LocalBroker

/// Writes the `connections` frames of one outgoing link, as `ConnectionCursor` decides.
///
/// Owned by the link loop.
final class ConnectionAnnouncer {
    private static let entriesPerFrame: Int = 2_048

    private unowned let hub: LinkHub
    private let peer: String
    private let output: LinkOutput
    private let countMax: Int
    private var cursor: ConnectionCursor
    private var sentSerial: UInt64
    /// The sum of the serial numbers last reported to the peer. They only grow, so the sum shows whether any has
    /// changed.
    private var sentReceiptSum: UInt64 = 0

    /// - Parameter serial: how much of this node's log the peer has.
    init(hub: LinkHub, peer: String, output: LinkOutput, serial: UInt64, recordBytesMax: Int) {
        self.hub = hub
        self.peer = peer
        self.output = output
        self.countMax = min(Self.entriesPerFrame, recordBytesMax / 18)
        self.cursor = ConnectionCursor(serial: serial)
        self.sentSerial = serial
    }

    /// Sends the entries of the connection log that are due. They are written even if the socket is full, because no
    /// message may overtake them. The size of the log limits how many there can be.
    func send(before occasion: ConnectionCursor.Occasion) throws(LinkError) {
        try self.sendDirect()
        let end: UInt64 = self.cursor.relayEnd(before: occasion, peers: self.hub.peers.count)
        if end != self.cursor.relayed {
            try self.sendRelayed(through: end)
            // Another shard may have just replaced a relayed entry with a direct one, so send the direct entries again.
            try self.sendDirect()
        }
        if occasion == .heartbeat { try self.sendProgress() }
    }

    private func sendDirect() throws(LinkError) {
        while var page = self.page(after: self.cursor.direct, .direct) {
            page.isDirect = true
            self.cursor.direct = page.serial
            guard !page.connections.isEmpty else { return }
            try self.output.send(LinkFrame.connections(page))
        }
    }

    private func sendRelayed(through end: UInt64) throws(LinkError) {
        let receipts: [UInt64: UInt64] = self.hub.peers[self.peer]?.connections.receipts ?? [:]
        while let page = self.page(after: self.cursor.relayed, .relayed(through: end, receipts: receipts)) {
            self.cursor.relayed = page.serial
            if !page.connections.isEmpty { try self.output.send(LinkFrame.connections(page)) }
            if page.connections.count < self.countMax { return }
        }
    }

    /// Tells the peer where to resume after a reconnect, and which entries it need not relay to this node.
    private func sendProgress() throws(LinkError) {
        var page: ConnectionPage = ConnectionPage(connections: [], serial: self.cursor.relayed)
        let sum: UInt64 = self.hub.peers.values.reduce(0) { $0 &+ $1.connections.direct.serial }
        if self.hub.peers.count >= ConnectionCursor.deferringPeersMin, sum != self.sentReceiptSum {
            self.sentReceiptSum = sum
            let all: [ConnectionPosition] = self.hub.peers.values.map { $0.connections.direct }
            page.receipts = Array(all.filter { $0.serial > 0 }.sorted { $0.node < $1.node }.prefix(self.countMax))
        }
        guard page.serial != self.sentSerial || !page.receipts.isEmpty else { return }
        self.sentSerial = page.serial
        try self.output.send(LinkFrame.connections(page))
    }

    private func page(after serial: UInt64, _ selection: ConnectionSelection) -> ConnectionPage? {
        self.hub.host.connections(after: serial, countMax: self.countMax, selection: selection)
    }
}

@available(*, unavailable)
extension ConnectionAnnouncer: Sendable {}
