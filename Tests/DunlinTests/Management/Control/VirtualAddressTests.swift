import LocalBroker
import NIOCore
import Testing

@testable import DunlinControl

private func client(
    _ number: UInt64,
    id: String = "",
    host: String = "10.0.0.9",
    subscriptions: Int = 0
) -> VirtualClient {
    let endpoint = VirtualClient.Endpoint(host: host, port: UInt16(number), localPort: 8883)
    var client = VirtualClient(number: number, endpoint: endpoint, id: id, user: "device")
    client.subscriptions = subscriptions
    return client
}

struct AddressUpdateTests {
    private let start = NIODeadline.uptimeNanoseconds(0)

    private func deliver(
        _ feed: inout AddressUpdate.Feed,
        to partner: inout PartnerConnections,
        isHeld: Bool = false
    ) -> Int {
        var count = 0
        while let page = feed.takePages().first {
            partner.apply(AddressUpdate(page, node: "gw1", isHeld: isHeld), now: self.start)
            count += 1
        }
        return count
    }

    private func ports(_ partner: PartnerConnections, afterSeconds seconds: Int64) -> [Int] {
        partner.endpoints(now: self.start + .seconds(seconds)).map { Int($0.port) }.sorted()
    }

    @Test("a node sends its partner a paged list of all connections to the virtual address, and then only the changes")
    func aPartnerGetsAllConnectionsInPagesAndThenOnlyChanges() {
        var (feed, partner) = (AddressUpdate.Feed(pageSize: 500), PartnerConnections())
        for number in 1...1200 { feed.record(UInt64(number), endpoint: client(UInt64(number)).endpoint) }
        #expect(feed.takePages().isEmpty)
        feed.restart(for: "gw2")
        #expect(self.deliver(&feed, to: &partner) == 3)
        #expect(self.ports(partner, afterSeconds: 100) == Array(1...1200))
        #expect(partner.isHeld(by: "gw1") == false)
        #expect(self.deliver(&feed, to: &partner) == 0)
        feed.notifyAll()
        #expect(self.deliver(&feed, to: &partner, isHeld: true) == 1)
        #expect(partner.isHeld(by: "gw1") == true)
    }

    @Test(
        "a node remembers a connection for 30 seconds after it closes on the partner node, even if an update is lost",
        arguments: [false, true]
    )
    func aClosedConnectionIsStillWokenForAWhile(isUpdateLost: Bool) {
        var (feed, partner) = (AddressUpdate.Feed(pageSize: 500), PartnerConnections())
        feed.restart(for: "gw2")
        for number: UInt64 in [1, 2] { feed.record(number, endpoint: client(number).endpoint) }
        _ = self.deliver(&feed, to: &partner)
        feed.record(1, endpoint: nil)
        if isUpdateLost {
            _ = feed.takePages()
            feed.restart(for: "gw2")
        }
        _ = self.deliver(&feed, to: &partner)
        #expect(self.ports(partner, afterSeconds: 29) == [1, 2])
        #expect(self.ports(partner, afterSeconds: 30) == [2])
    }

    @Test("a node remembers a partner's connection for 30 seconds even if it opened and closed between two updates")
    func aBriefConnectionIsWokenForAWhile() {
        var (feed, partner) = (AddressUpdate.Feed(pageSize: 500), PartnerConnections())
        feed.restart(for: "gw2")
        feed.record(1, endpoint: client(1).endpoint)
        feed.record(1, endpoint: nil)
        _ = self.deliver(&feed, to: &partner)
        #expect(self.ports(partner, afterSeconds: 29) == [1])
        #expect(self.ports(partner, afterSeconds: 30) == [])
    }
}

struct VirtualAddressTests {
    @Test(
        "a virtual address that is not a plain IPv4 address is refused",
        arguments: ["10.0.0", "10.0.0.256", "10.0.0.01", "10.0.0.+1", "10.0.0.1/24", "10.0.0.1.", "::1", ""]
    )
    func invalidAddressesAreRefused(text: String) {
        #expect(IPv4Address(text) == nil)
    }

    @Test(
        "an alert is raised if no node or both nodes hold the virtual address, or keepalived is not running",
        arguments: [
            ("a", ["b"], [], true, []), ("a", [], [], true, ["address_unavailable"]), ("a", [], ["b"], true, []),
            ("a", ["a", "b"], [], true, ["address_conflict"]), ("c", ["b", "c"], [], true, []),
            ("c", ["b"], [], false, ["address_at_risk"]),
        ] as [(String, [String], [String], Bool, [String])]
    )
    func alerts(node: String, holders: [String], unreported: [String], isRunning: Bool, kinds: [String]) {
        let section = VirtualAddressSection(
            address: "10.0.0.100",
            holders: holders,
            unreported: unreported,
            isKeepalivedRunning: isRunning,
            isInterfaceUp: true
        )
        #expect(section.alerts(of: node, partners: ["b"]).map(\.kind) == kinds)
    }

    @Test("a switchover report recognizes returning clients by client ID, and otherwise by IP address")
    func aReportMatchesClientsByIDAndThenByAddress() {
        let before = [
            client(1, id: "fixed", subscriptions: 1), client(2, id: "old-publisher"),
            client(3, id: "old-subscriber", subscriptions: 2), client(4, id: "gone", host: "10.0.0.8"),
        ]
        var report = SwitchoverReport(.init(node: "a", partner: "b", address: "10.0.0.100", clients: before))
        var now = [
            client(1, id: "fixed", host: "10.0.0.7"), client(2, id: "new", subscriptions: 1), client(3, id: "newer"),
        ]
        report.observe(now, elapsedMilliseconds: 1500)
        #expect(report.clients.map(\.state) == [.notSubscribed, .returned, .returned, .missing])
        now[0].subscriptions = 1
        report.observe(now, elapsedMilliseconds: 3000)
        #expect(report.clients.map(\.seconds) == [1.5, 1.5, 1.5, nil])
        #expect(report.returnedCount == 3)
        #expect(report.text.contains("gone"))
    }

    @Test(
        "a switchover report identifies which of two clients with the same user and IP address returned with a new ID",
        arguments: [
            (("historian", 1), ("mqttjs_1f0c", 1), "mqttjs_77ab"),
            (("historian", 3), ("mqttjs_1f0c", 0), "mqttjs_77ab"),
            (("auto-11", 1), ("auto-22", 0), "auto-33"), (("auto-11", 0), ("auto-22", 1), "auto-33"),
            (("auto-11", 2), ("auto-22", 1), "auto-33"),
        ] as [((String, Int), (String, Int), String)]
    )
    func aReportNamesTheMissingOneOfTwoClients(gone: (String, Int), back: (String, Int), newID: String) {
        let before = [client(1, id: gone.0, subscriptions: gone.1), client(2, id: back.0, subscriptions: back.1)]
        var report = SwitchoverReport(.init(node: "a", partner: "b", address: "10.0.0.100", clients: before))
        // The client is seen before it subscribes, after it has subscribed, and after it has left again.
        report.observe([client(3, id: newID)], elapsedMilliseconds: 1000)
        report.observe([client(3, id: newID, subscriptions: back.1)], elapsedMilliseconds: 1250)
        report.observe([], elapsedMilliseconds: 1500)
        #expect(report.clients.map(\.state) == [.missing, .returned])
        #expect(report.clients.map(\.seconds) == [nil, 1])
    }
}
