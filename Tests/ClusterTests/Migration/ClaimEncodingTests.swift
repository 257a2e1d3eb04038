import Testing

@testable import DunlinClusterCore

@Suite("Claim encoding")
struct ClaimEncodingTests {
    @Test(
        "a session claim's deletionStamp field survives encoding and decoding, alone or in a batch",
        arguments: [0, Int64.max]
    )
    func deletionStamp(stamp: Int64) throws {
        let plain = MigrationMessage.Claim(number: 1, epoch: 2, discards: false, clientID: "c", userName: "u")
        var stamped = plain
        stamped.deletionStamp = stamp
        for message in [MigrationMessage.claim(stamped), .claims([stamped, plain])] {
            #expect(try MigrationMessage.decode(message.encode()) == message)
        }
    }
}
