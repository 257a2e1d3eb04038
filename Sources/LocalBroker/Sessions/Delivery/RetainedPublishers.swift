import NIOCore

/// Records the publishers of retained messages, and checks later that they may still publish to those topics.
///
/// Owned by a shard's event loop.
final class RetainedPublishers {
    private let access: AccessControl
    /// The origin of the message that is being published.
    private var origin = ByteBuffer()
    /// The publisher that was checked last, and its ACL rules. The next message often has the same publisher.
    private var last: (bytes: [UInt8], rules: TopicRules?)?

    init(_ access: AccessControl) {
        self.access = access
    }

    func onRulesChanged() { self.last = nil }

    /// Adds the publisher to a retained message, if its permission to publish comes from an ACL file.
    ///
    /// A bridge is always recorded, so that it does not send its remote broker's values back.
    func add(_ session: Session?, to message: inout MessageView) {
        let access: AccessControl = self.access
        if let session, session.isBridge {
            return self.setPublisher(session.clientID.text, userName: nil, of: &message)
        }
        if let session, session.lifecycle.origin == .application, session.clientID.text == MessageView.importer {
            return self.setPublisher(MessageView.importSource, userName: nil, of: &message)
        }
        guard access.configuration.checksRetainedSource, let session, session.lifecycle.origin != .application,
            session.connection.map({ $0.clientAccess?.grant == nil }) ?? !access.configuration.mayGrant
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
        self.origin.clear()
        RetainedPublisher.write(clientID: clientID, userName: userName, to: &self.origin)
        self.origin.writeBytes(message.origin)
        // This buffer stays unchanged until the next message is published.
        message.origin = self.origin.withUnsafeReadableBytes { $0 }
    }

    /// Whether the publisher of a retained message may still write to its topic.
    @inline(__always)
    func mayPublish(_ message: MessageView) -> Bool { message.origin.isEmpty || self.checkPublisher(of: message) }

    private func checkPublisher(of message: MessageView) -> Bool {
        let publisher = RetainedPublisher.split(message.origin).publisher
        guard self.access.configuration.checksRetainedSource, !publisher.isEmpty else { return true }
        if self.last?.bytes.elementsEqual(publisher) != true {
            let (name, userName) = RetainedPublisher.names(publisher)
            if ClientID(text: name).isBridge { return true }
            var clientID: String = name
            var acl: AccessFile = .inherited
            if let separator: String.Index = name.firstIndex(of: "\0") {
                clientID = String(name[separator...].dropFirst())
                acl = self.access.listeners.aclsByName[String(name[..<separator])] ?? .off
            }
            let rules = self.access.rules(clientID: clientID, userName: userName, grant: nil, acl: acl)
            self.last = (Array(publisher), rules)
        }
        return self.last?.rules?.allowsPublish(to: message.topic) ?? true
    }
}

@available(*, unavailable)
extension RetainedPublishers: Sendable {}
