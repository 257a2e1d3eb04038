import Testing

@testable import LocalBroker

@Suite("Sessions that end while a member is absent")
struct EndedSessionLogTests {
    @Test("a report that a session has ended does not apply to another client's session with the same session number")
    func reusedNumber() {
        var log = EndedSessionLog()
        log.contacts = [LastContact(memberEpoch: 10, ownEpoch: 20)]
        _ = log.add(ClientID(text: "ended"), storedAs: 3)
        var peer = OriginalSessions()
        _ = peer.onEndedElsewhere(log.all)
        let home = SessionHome(node: 20, number: 3, batch: 1)
        #expect(peer.status(of: home, client: ClientID(text: "ended")) == .ended)
        #expect(peer.status(of: home, client: ClientID(text: "other")) == .unknown)
    }
}
