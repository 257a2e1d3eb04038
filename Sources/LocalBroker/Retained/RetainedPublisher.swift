import NIOCore

/// The client that has published a retained message, so that every node can judge the message by that client's rules.
///
/// It stands at the beginning of a record's origin, in front of a `MessageOrigin` if there is one:
///
/// ```
/// 0xFF                no boot epoch begins so
/// length u8, client identifier
/// length u8, user name; empty for none
/// ```
///
/// Longer names are cut, so rules for them do not apply. If the client's listener has its own ACL file, the client
/// identifier is preceded by the listener's name and NUL, which no identifier contains.
enum RetainedPublisher {
    private static let mark: UInt8 = 0xFF

    static func write(clientID: String, userName: String?, to buffer: inout ByteBuffer) {
        buffer.writeInteger(Self.mark)
        for name in [clientID, userName ?? ""] {
            let bytes = name.utf8.prefix(Int(UInt8.max))
            buffer.writeInteger(UInt8(bytes.count))
            buffer.writeBytes(bytes)
        }
    }

    /// The two parts of an origin. Each may be empty.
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

    /// - Parameter publisher: as `split` gives it, and not empty.
    static func names(_ publisher: UnsafeRawBufferPointer) -> (clientID: String, userName: String?) {
        let user = 2 + Int(publisher[1])
        let userName = String(decoding: publisher[(user + 1)...], as: UTF8.self)
        return (String(decoding: publisher[2..<user], as: UTF8.self), userName.isEmpty ? nil : userName)
    }
}

extension Shard {
    /// Adds its publisher to a retained message, if the file of rules is what allows it to publish.
    ///
    /// A bridge is always recorded, so that it does not send its remote broker's values back.
    func addPublisher(_ session: Session?, to message: inout MessageView) {
        let access = self.shared.access
        if let session, session.isBridge {
            return self.setPublisher(session.clientID.text, userName: nil, of: &message)
        }
        guard access.configuration.checksRetainedSource, let session, !session.isApplication,
            session.connection.map({ $0.clientAccess?.grant == nil }) ?? !access.mayGrant
        else { return }
        var name: String = session.clientID.text
        if let listener: ListenerContext = session.listener {
            switch listener.configuration.aclFile {
            case .inherited: break
            case .off where !access.configuration.usesDirectory: return
            case .off, .path: name = "\(listener.configuration.name)\0\(name)"
            }
        } else if access.listeners.possibleACLs != [AccessFile.inherited] {
            // It is not known which ACL allowed the will of a restored session.
            return
        }
        self.setPublisher(name, userName: session.state.userName?.text, of: &message)
    }

    private func setPublisher(_ clientID: String, userName: String?, of message: inout MessageView) {
        self.retainedOrigin.clear()
        RetainedPublisher.write(clientID: clientID, userName: userName, to: &self.retainedOrigin)
        self.retainedOrigin.writeBytes(message.origin)
        // This buffer stays unchanged until the next message is published.
        message.origin = self.retainedOrigin.withUnsafeReadableBytes { $0 }
    }

    /// Whether the publisher of a retained message may still write to its topic.
    @inline(__always)
    func isSourceAllowed(_ message: MessageView) -> Bool { message.origin.isEmpty || self.judgePublisher(of: message) }

    private func judgePublisher(of message: MessageView) -> Bool {
        let publisher = RetainedPublisher.split(message.origin).publisher
        guard self.shared.access.configuration.checksRetainedSource, !publisher.isEmpty else { return true }
        if self.lastRetainedSource?.bytes.elementsEqual(publisher) != true {
            let (name, userName) = RetainedPublisher.names(publisher)
            if ClientID(text: name).isBridge { return true }
            var clientID: String = name
            var acl: AccessFile = .inherited
            if let separator: String.Index = name.firstIndex(of: "\0") {
                clientID = String(name[separator...].dropFirst())
                acl = self.shared.access.listeners.aclsByName[String(name[..<separator])] ?? .off
            }
            let rules = self.shared.access.rules(clientID: clientID, userName: userName, grant: nil, acl: acl)
            self.lastRetainedSource = (Array(publisher), rules)
        }
        return self.lastRetainedSource?.rules?.allowsPublish(to: message.topic) ?? true
    }
}
