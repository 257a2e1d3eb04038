import NIOCore

/// Writes the fields of a `MigrationMessage`.
extension ByteBuffer {
    /// Writes everything but the claim's number.
    mutating func writeFields(of claim: MigrationMessage.Claim) {
        self.writeInteger(claim.epoch)
        let flags: UInt8 = (claim.discards ? 1 : 0) | (claim.userName == nil ? 0 : 2)
        let copyFlags: UInt8 = (claim.isMerge ? 8 : 0) | (claim.hasResidualQueue ? 16 : 0)
        let stamp: UInt8 = claim.deletionStamp == nil ? 0 : 32
        self.writeInteger(flags | (claim.isTransfer ? 4 : 0) | copyFlags | stamp)
        self.writeText(claim.clientID)
        if let userName = claim.userName { self.writeText(userName) }
        if let stamp: Int64 = claim.deletionStamp { self.writeLinkInteger(UInt64(clamping: stamp)) }
    }

    /// Writes a claim number as its difference from the previous one. The numbers in a batch are nearly consecutive, so
    /// each difference takes one byte.
    mutating func writeNumber(_ number: UInt64, after last: inout UInt64) {
        self.writeLinkInteger(number &- last)
        last = number
    }

    mutating func write(_ kind: UInt8, _ claim: UInt64) {
        self.writeInteger(kind)
        self.writeLinkInteger(claim)
    }

    mutating func writeNodes(_ nodes: [NodeID]) {
        self.writeLinkInteger(UInt64(nodes.count))
        for node in nodes { self.writeNode(node) }
    }

    mutating func writeNode(_ node: NodeID) {
        self.writeInteger(node.epoch)
        self.writeText(node.name)
    }

    mutating func writeText(_ text: String) {
        self.writeLinkInteger(UInt64(text.utf8.count))
        self.writeString(text)
    }
}

extension BodyReader {
    mutating func claim(number: UInt64) throws(LinkError) -> MigrationMessage.Claim {
        let epoch = try self.integer(as: UInt64.self)
        let flags = try self.integer(as: UInt8.self)
        guard flags <= 63 else { throw LinkError(.malformed, "reserved flags of a claim are set") }
        var decoded: MigrationMessage.Claim = MigrationMessage.Claim(
            number: number,
            epoch: epoch,
            discards: flags & 1 == 1,
            clientID: try self.text(),
            userName: flags & 2 == 2 ? try self.text() : nil,
            isTransfer: flags & 4 == 4
        )
        decoded.isMerge = flags & 8 == 8
        decoded.hasResidualQueue = flags & 16 == 16
        if flags & 32 == 32 { decoded.deletionStamp = Int64(clamping: try self.linkInteger()) }
        return decoded
    }

    mutating func claims(count: UInt64) throws(LinkError) -> [MigrationMessage.Claim] {
        guard count <= UInt64(self.remaining / 11) else { throw Self.tooManyClaims }
        var claims: [MigrationMessage.Claim] = []
        claims.reserveCapacity(Int(count))
        var number: UInt64 = 0
        for _ in 0..<count {
            number &+= try self.linkInteger()
            claims.append(try self.claim(number: number))
        }
        return claims
    }

    mutating func numbers(count: UInt64) throws(LinkError) -> [UInt64] {
        guard count <= UInt64(self.remaining) else { throw Self.tooManyClaims }
        var numbers: [UInt64] = []
        numbers.reserveCapacity(Int(count))
        var number: UInt64 = 0
        for _ in 0..<count {
            number &+= try self.linkInteger()
            numbers.append(number)
        }
        return numbers
    }

    private static let tooManyClaims: LinkError = LinkError(.malformed, "claim count exceeds the message length")

    mutating func nodes() throws(LinkError) -> [NodeID] {
        let count = try self.count(bytesEach: 9)
        var nodes: [NodeID] = []
        for _ in 0..<count { nodes.append(try self.node()) }
        return nodes
    }

    mutating func node() throws(LinkError) -> NodeID {
        let epoch = try self.integer(as: UInt64.self)
        return NodeID(name: try self.text(), epoch: epoch)
    }

    mutating func text() throws(LinkError) -> String {
        let length = try self.count(bytesEach: 1)
        if let text = self.asciiText(length) { return text }
        guard let text = String(validating: try self.bytes(length), as: UTF8.self) else {
            throw LinkError(.malformed, "name is not valid UTF-8")
        }
        return text
    }

    mutating func flag() throws(LinkError) -> Bool {
        let value = try self.integer(as: UInt8.self)
        guard value <= 1 else { throw LinkError(.malformed, "invalid boolean value") }
        return value == 1
    }
}
