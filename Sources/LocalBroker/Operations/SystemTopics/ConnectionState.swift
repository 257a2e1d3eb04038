import Protocol

/// The topics `$SYS/broker/connection/<client identifier>/state`, where a bridge reports its state, as with mosquitto.
/// The bridge publishes "1" when it has connected, and its will is "0". Both are retained.
///
/// Only the client named in the topic may write to it; reading follows the usual rules. Unlike statistics, these are
/// ordinary messages: all nodes have them, and they are stored.
enum ConnectionState {
    private static let prefix = Array("$SYS/broker/connection/".utf8)
    private static let suffix = Array("/state".utf8)
    /// A filter that matches all connection state topics. It uses `#` because a client identifier may contain slashes.
    private static let filter = Self.prefix + Array("#".utf8)

    /// Whether the topic is the connection state topic of any client.
    static func isTopic(_ topic: UnsafeRawBufferPointer) -> Bool {
        topic.count > self.prefix.count + self.suffix.count && topic.starts(with: self.prefix)
            && topic.suffix(self.suffix.count).elementsEqual(self.suffix)
    }

    /// Whether this is the topic of the given client.
    static func isTopic(_ topic: UnsafeRawBufferPointer, of clientID: ClientID) -> Bool {
        guard self.isTopic(topic) else { return false }
        let name = topic.dropFirst(self.prefix.count).dropLast(self.suffix.count)
        return clientID.withBytes { $0.elementsEqual(name) }
    }

    /// Whether a filter can match a connection state topic.
    static func isFound(by filter: [UInt8]) -> Bool {
        filter.withUnsafeBytes { filter in self.filter.withUnsafeBytes { FilterRelation.overlaps($0, filter) } }
    }
}

extension MessageView {
    /// Whether the topic belongs to the broker, so that this client may not write to it.
    @inline(__always)
    func isClosed(to clientID: @autoclosure () -> ClientID, isSparkplugAware: @autoclosure () -> Bool) -> Bool {
        guard self.topic.first == UInt8(ascii: "$") else { return false }
        return self.isSystemTopic && !ConnectionState.isTopic(self.topic, of: clientID())
            || isSparkplugAware() && Sparkplug.isReserved(self.topic)
    }
}

extension StoredWill {
    /// Whether this will reports the state of a bridge.
    var isConnectionState: Bool { self.topic.withUnsafeBytes { ConnectionState.isTopic($0) } }
}
