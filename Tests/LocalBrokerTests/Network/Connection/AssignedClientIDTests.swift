import Testing

@testable import LocalBroker

@Suite("Assigned client IDs")
struct AssignedClientIDTests {
    @Test(
        "a client ID that the broker assigned is recognized as assigned, whatever prefix its listener uses",
        arguments: ["dunlin-", "", "auto", "site-7-"]
    )
    func assigned(prefix: String) {
        for number in [SpecialClientID.assignedPrefixes.lowerBound, SpecialClientID.assignedPrefixes.upperBound] {
            #expect(SpecialClientID.mayBeAssigned("\(prefix)\(String(number, radix: 36))-42"))
        }
    }

    @Test(
        "an ordinary client ID is not mistaken for an assigned one",
        arguments: ["", "-", "sensor", "dunlin-42", "temperaturesensor-1"]
    )
    func chosen(clientID: String) {
        #expect(!SpecialClientID.mayBeAssigned(clientID))
    }
}
