import Testing

@testable import DunlinClusterCore

@Suite("Claims in link versions 3 and 4")
struct ClaimVersionTests {
    @Test("only version 4 carries a deletion stamp", arguments: [0, Int64.max])
    func deletionStamp(stamp: Int64) throws {
        let plain = MigrationMessage.Claim(number: 1, epoch: 2, discards: false, clientID: "c", userName: "u")
        var stamped = plain
        stamped.deletionStamp = stamp
        let pairs: [(MigrationMessage, MigrationMessage)] = [
            (.claim(stamped), .claim(plain)), (.claims([stamped, plain]), .claims([plain, plain])),
        ]
        for (new, old) in pairs {
            #expect(try MigrationMessage.decode(new.encode()) == new)
            #expect(try MigrationMessage.forVersion3(new.encode()) == old.encode())
        }
    }
}
