import Protocol

/// Whether a connected client may publish to a topic or subscribe to a filter.
package enum ClientPermission: String, Sendable {
    case allowed, denied
    /// The authorizer, the authentication service or a hook decides about each request.
    case undecided
}

extension Broker {
    /// - Returns: nil if the client is not connected to this node.
    package func permission(of id: String, toPublish topic: String) async -> ClientPermission? {
        await self.permission(of: id) { connection in
            guard TopicName.isValid(topic) else { return .denied }
            guard let access = connection.clientAccess else { return .allowed }
            let decision = Array(topic.utf8).withUnsafeBytes {
                access.decision(topic: $0, qos: .atMostOnce, retain: false, now: connection.shard.now)
            }
            return switch decision {
            case .allowed: .allowed
            case .denied: .denied
            case .unknown: .undecided
            }
        }
    }

    /// - Returns: nil if the client is not connected to this node.
    package func permission(of id: String, toSubscribe filter: String) async -> ClientPermission? {
        await self.permission(of: id) { connection in
            guard TopicFilter.isValid(filter) else { return .denied }
            guard let access = connection.clientAccess else { return .allowed }
            if access.rules?.coverage(of: Array(filter.utf8)) == .nothing { return .denied }
            return !access.checksTopics && access.hooks?.subscribe == nil ? .allowed : .undecided
        }
    }

    private func permission(
        of id: String,
        _ evaluate: @escaping @Sendable (Connection) -> ClientPermission
    ) async -> ClientPermission? {
        let clientID = ClientID(text: id)
        guard let location = self.shared.directory.location(of: clientID) else { return nil }
        let response = await self.query(location.shard) { shard in
            shard.sessions.find(clientID, location)?.connection.map(evaluate)
        }
        return response ?? nil
    }
}
