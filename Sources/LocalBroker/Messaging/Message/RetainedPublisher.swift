import NIOCore

/// The client that published a retained message, so that every node can check the message against that client's ACL.
///
/// It is at the start of a record's origin field, before any `MessageOrigin`:
///
/// ```
/// 0xFF                no boot epoch begins with this byte
/// length u8, client identifier
/// length u8, user name; empty for none
/// ```
///
/// A name longer than 255 bytes is truncated, so its ACL rules do not apply. If the client's listener has its own ACL
/// file, the client identifier is preceded by the listener's name and NUL, which no identifier contains.
enum RetainedPublisher {
    static let mark: UInt8 = 0xFF

    static func write(clientID: String, userName: String?, to buffer: inout ByteBuffer) {
        buffer.writeInteger(Self.mark)
        for name in [clientID, userName ?? ""] {
            let bytes = name.utf8.prefix(Int(UInt8.max))
            buffer.writeInteger(UInt8(bytes.count))
            buffer.writeBytes(bytes)
        }
    }

    /// Splits an origin field into its `RetainedPublisher` and the remaining bytes. Either part may be empty.
    static func split(
        _ origin: UnsafeRawBufferPointer
    ) -> (publisher: UnsafeRawBufferPointer, rest: UnsafeRawBufferPointer) {
        var end = 0
        if origin.count >= 3, origin[0] == Self.mark {
            let user = 2 + Int(origin[1])
            if user < origin.count, user + Int(origin[user]) < origin.count { end = user + 1 + Int(origin[user]) }
        }
        return (UnsafeRawBufferPointer(rebasing: origin[..<end]), UnsafeRawBufferPointer(rebasing: origin[end...]))
    }

    /// - Parameter publisher: the first result of `split`. It must not be empty.
    static func names(_ publisher: UnsafeRawBufferPointer) -> (clientID: String, userName: String?) {
        let user = 2 + Int(publisher[1])
        let userName = String(decoding: publisher[(user + 1)...], as: UTF8.self)
        return (String(decoding: publisher[2..<user], as: UTF8.self), userName.isEmpty ? nil : userName)
    }
}
