/// A member's response to a key operation.
package struct KeyResponse: Equatable, Sendable {
    /// Why the member refused the operation; nil if it succeeded.
    package var refusal: String?
    /// The member's keys in base64, in response to `list`. They are secret.
    package var keys: [String] = []
    package var primaryKey = ""
    /// An additional message in a successful response.
    package var remark = ""

    init(refusal: String) {
        self.refusal = refusal
    }

    init(_ ring: KeyRing, to operation: KeyOperation) {
        guard operation == .list else { return }
        self.keys = ring.keys.map(\.base64)
        self.primaryKey = self.keys.first ?? ""
    }

    /// The payload of the response.
    func encoded() -> [UInt8] {
        var writer = MessagePackWriter()
        writer.writeByte(SerfMessageType.keyResponse.rawValue)
        writer.writeMap(count: 4)
        writer.writeText("Keys")
        writer.writeArray(count: self.keys.count)
        for key in self.keys { writer.writeText(key) }
        writer.write("Message", self.refusal ?? self.remark)
        writer.write("PrimaryKey", self.primaryKey)
        writer.write("Result", self.refusal == nil)
        return writer.bytes
    }

    /// Reads the payload of a response.
    init(payload: [UInt8]) {
        self.init(refusal: "malformed response")
        guard payload.first == SerfMessageType.keyResponse.rawValue else { return }
        var reader = MessagePackReader(payload, range: 1..<payload.count)
        if let response = try? Self(&reader) { self = response }
    }

    private init(_ reader: inout MessagePackReader) throws(WireError) {
        let limits = WireLimits.packet
        var isDone = false
        var message = ""
        var remaining = try reader.readMapCount(limit: limits.mapEntries)
        while let key = try reader.nextKey(&remaining) {
            switch key {
            case "Keys":
                for _ in 0..<(try reader.readArrayCount(limit: limits.arrayElements)) {
                    self.keys.append(try reader.readText())
                }
            case "Message": message = try reader.readText()
            case "PrimaryKey": self.primaryKey = try reader.readText()
            case "Result": isDone = try reader.readBool()
            default: try reader.skip(depth: limits.nestingDepth)
            }
        }
        if isDone { self.remark = message } else { self.refusal = message.isEmpty ? "no reason given" : message }
    }
}

extension KeyResponse: CustomStringConvertible, CustomReflectable {
    package var description: String { self.refusal ?? "done" }
    package var customMirror: Mirror { Mirror(self, children: []) }
}
