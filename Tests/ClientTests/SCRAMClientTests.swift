import Testing

@testable import DunlinClient

@Suite("SCRAM, the client's side")
struct SCRAMClientTests {
    /// The example of RFC 7677.
    private static let nonce = "rOprNGfwEbeRWgbNEkqO"
    private static let challenge =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"

    @Test("the client's SCRAM messages match the example of RFC 7677, and it rejects a wrong server signature")
    func example() throws {
        var client = SCRAMClient(userName: "user", password: "pencil", nonce: Self.nonce)
        #expect(client.firstMessage == Array("n,,n=user,r=\(Self.nonce)".utf8))
        let response = try client.respond(to: Array(Self.challenge.utf8))
        #expect(
            String(decoding: response, as: UTF8.self)
                == "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,"
                + "p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
        )
        #expect(client.verifies(Array("v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=".utf8)))
        #expect(!client.verifies(Array("v=7rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=".utf8)))
        #expect(!client.verifies([]))
    }

    @Test("the SCRAM client escapes equals signs and commas in a user name")
    func userName() {
        let client = SCRAMClient(userName: "a=b,c", password: "", nonce: "n")
        #expect(client.firstMessage == Array("n,,n=a=3Db=2Cc,r=n".utf8))
    }

    @Test(
        "the SCRAM client refuses a challenge with an invalid nonce, salt or iteration count",
        arguments: [
            "", "r=other,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096", "r=rOprNGfwEbeRWgbNEkqO,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096",
            "r=rOprNGfwEbeRWgbNEkqOx,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=1",
            "r=rOprNGfwEbeRWgbNEkqOx,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=99999999999", "r=rOprNGfwEbeRWgbNEkqOx,s=!,i=4096",
        ]
    )
    func wrongServer(message: String) {
        var client = SCRAMClient(userName: "user", password: "pencil", nonce: Self.nonce)
        #expect(throws: SCRAMClient.Failure.self) { try client.respond(to: Array(message.utf8)) }
    }
}
