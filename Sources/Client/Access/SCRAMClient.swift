import Crypto
import Support

/// The client's side of one SCRAM-SHA-256 exchange (RFC 5802, RFC 7677), without channel binding.
///
/// The type has no source of randomness; the caller supplies the nonce.
struct SCRAMClient {
    struct Failure: Error, CustomStringConvertible {
        let description: String

        init(_ description: String) {
            self.description = description
        }
    }

    /// The accepted iteration counts. Fewer iterations are insecure, and more would let a server keep the client busy.
    private static let iterationsRange = 4096...10_000_000
    /// The GS2 header, which says that the client offers no channel binding.
    private static let header = "n,,"

    private let password: [UInt8]
    private let nonce: String
    /// The first message without its header: `client-first-message-bare` in RFC 5802.
    private let first: String
    /// The signature that the server must send to prove that it knows the password.
    private var serverSignature: [UInt8]?

    /// - Parameter nonce: printable ASCII without commas, new for each exchange.
    init(userName: String, password: String, nonce: String) {
        self.password = Array(password.utf8)
        self.nonce = nonce
        var name = ""
        for character in userName.unicodeScalars {
            switch character {
            case "=": name += "=3D"
            case ",": name += "=2C"
            default: name.unicodeScalars.append(character)
            }
        }
        self.first = "n=\(name),r=\(nonce)"
    }

    var firstMessage: [UInt8] { Array((Self.header + self.first).utf8) }

    /// Responds to `r=nonce,s=salt,i=iterations`. The server's iteration count determines how long this takes.
    mutating func respond(to message: [UInt8]) throws(Failure) -> [UInt8] {
        let text = String(decoding: message, as: UTF8.self)
        let fields = text.split(separator: ",", omittingEmptySubsequences: false)
        guard fields.count >= 3, fields[0].hasPrefix("r="), fields[1].hasPrefix("s="), fields[2].hasPrefix("i="),
            let salt = Base64.decode(fields[1].dropFirst(2)), let iterations = Int(fields[2].dropFirst(2))
        else { throw Failure("the server sent a malformed SCRAM message") }
        let nonce = fields[0].dropFirst(2)
        guard nonce.hasPrefix(self.nonce), nonce.utf8.count > self.nonce.utf8.count else {
            throw Failure("the server's SCRAM nonce does not match this exchange")
        }
        guard Self.iterationsRange.contains(iterations) else {
            throw Failure(
                "the server requested \(iterations) SCRAM iterations; the supported range is 4096 to 10000000"
            )
        }
        let salted = PBKDF2.sha256(self.password, salt: salt, iterations: iterations)
        let withoutProof = "c=\(Base64.encode(Array(Self.header.utf8))),r=\(nonce)"
        let transcript = Array("\(self.first),\(text),\(withoutProof)".utf8)
        let clientKey = HMACSHA256.code(of: Array("Client Key".utf8), key: salted)
        let signature = HMACSHA256.code(of: transcript, key: Array(SHA256.hash(data: clientKey)))
        let proof = zip(clientKey, signature).map { $0 ^ $1 }
        let serverKey = HMACSHA256.code(of: Array("Server Key".utf8), key: salted)
        self.serverSignature = HMACSHA256.code(of: transcript, key: serverKey)
        return Array("\(withoutProof),p=\(Base64.encode(proof))".utf8)
    }

    /// Whether `v=signature` proves that the server knows the password, too.
    func verifies(_ message: [UInt8]) -> Bool {
        let text = String(decoding: message, as: UTF8.self).split(separator: ",").first ?? ""
        guard let serverSignature, text.hasPrefix("v="), let proof = Base64.decode(text.dropFirst(2)) else {
            return false
        }
        return ConstantTime.equals(proof, serverSignature)
    }
}
