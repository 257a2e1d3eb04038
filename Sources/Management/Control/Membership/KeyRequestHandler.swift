package import Gossip
import Support

/// Handles requests that list or change the cluster's gossip keys.
package struct KeyRequestHandler: Sendable {
    package let node: String
    package let gossip: GossipNode

    package init(node: String, gossip: GossipNode) {
        self.node = node
        self.gossip = gossip
    }

    package func respond(_ request: KeyRequest) async throws -> KeyRequest.Response {
        do {
            guard request.action != .list else {
                let report = try await self.gossip.performOnKeys(.list)
                return KeyRequest.Response(node: self.node, key: nil, report: report, isList: true)
            }
            let operation = try await self.operation(request)
            let report = try await self.gossip.performOnKeys(operation.operation)
            let key = operation.key.fingerprint
            return KeyRequest.Response(node: self.node, key: key, report: report, isList: false)
        } catch let refusal as KeyRefusal {
            throw ControlFailure("nothing was changed: \(refusal.description.escaped)")
        }
    }

    private func operation(_ request: KeyRequest) async throws -> (operation: KeyOperation, key: KeyRing.Key) {
        let text = request.key ?? ""
        guard request.action != .add else {
            guard let key = KeyRing.Key(base64: text) else { throw Self.isNoKey }
            return (.add(key), key)
        }
        let report = try await self.gossip.performOnKeys(.list)
        let key = try self.key(text, among: report.responses[self.node]?.keys ?? [])
        if !request.isForced { try Self.check(request.action, key, report) }
        return (request.action == .use ? .use(key) : .remove(key), key)
    }

    private static let isNoKey = ControlFailure(
        "the key must be 16, 24 or 32 bytes, base64-encoded; nothing was changed"
    )

    /// - Parameter own: the node's keys.
    private func key(_ text: String, among own: [String]) throws -> KeyRing.Key {
        if let key = KeyRing.Key(base64: text) { return key }
        guard text.count == 8, text.allSatisfy(\.isHexDigit) else { throw Self.isNoKey }
        let matches = own.compactMap { KeyRing.Key(base64: $0) }.filter { $0.fingerprint == text.lowercased() }
        guard matches.count == 1 else {
            throw ControlFailure("\(self.node) has no key \(text.lowercased()); nothing was changed")
        }
        return matches[0]
    }

    /// Makes sure that no member is cut off: a key may be used for encryption only if all members have it, and removed
    /// only if none encrypts with it.
    private static func check(_ action: KeyRequest.Action, _ key: KeyRing.Key, _ report: KeyReport) throws {
        let own = key.fingerprint
        var reasons: [String] = report.unresponsive.map { "\($0) did not report its keys" }
        for (name, response) in report.responses.sorted(by: { $0.key < $1.key }) {
            let keys = response.fingerprints
            if let refusal = response.refusal {
                reasons.append("\(name) did not report its keys: \(refusal)")
            } else if action == .use, !keys.contains(own) {
                reasons.append("\(name) does not have the key")
            } else if action == .remove, keys.first == own {
                reasons.append("\(name) uses it as its primary key")
            }
        }
        guard !reasons.isEmpty else { return }
        let lines = reasons.map { "  \($0.escaped)\n" }.joined()
        throw ControlFailure(
            "key \(own) was not changed because members would be cut off; use --force to override:\n\(lines)"
        )
    }
}
