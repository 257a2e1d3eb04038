package import Gossip
import Support

/// Lists the members' keys, or changes them on all members. `node key … --json` prints the response, which
/// docs/reference/admin-commands.md describes. The response contains only fingerprints of keys.
package struct KeyRequest: ControlRequest {
    package static let command = "key"

    package enum Action: String, Codable, Sendable {
        case list, add, use, remove
    }

    package var action: Action
    /// The key in base64, or the fingerprint of one that the node has. Secret.
    package var key: String?
    /// Continue even if the change would cut off members.
    package var isForced = false

    package init(action: Action, key: String? = nil, isForced: Bool = false) {
        self.action = action
        self.key = key
        self.isForced = isForced
    }

    package struct Response: Codable, Equatable, Sendable {
        /// The node that was asked.
        package var node: String
        /// The fingerprint of the key that was added, made primary or removed.
        package var key: String?
        /// Sorted by name.
        package var members: [Entry]
    }

    package struct Entry: Codable, Equatable, Sendable {
        package enum Outcome: String, Codable, Sendable {
            case done, refused
            case unresponsive = "silent"
        }

        package var name: String
        package var outcome: Outcome
        /// The reason for a failure, or a remark of the member.
        package var message: String?
        /// The fingerprints of the member's keys, for `list` only. The first is the primary key, which encrypts.
        package var keys: [String]?
    }
}

extension KeyRequest.Response {
    package init(node: String, key: String?, report: KeyReport, isList: Bool) {
        self.node = node
        self.key = key
        let responded = report.responses.map { KeyRequest.Entry(name: $0, $1, isList: isList) }
        let unresponsive = report.unresponsive.map { name in
            KeyRequest.Entry(name: name, outcome: .unresponsive, message: "no response")
        }
        self.members = (responded + unresponsive).sorted { $0.name < $1.name }
    }

    /// Whether every member carried out the action.
    package var isComplete: Bool { self.members.allSatisfy { $0.outcome == .done } }

    /// The members' failures and remarks, one per line.
    package var messages: [String] {
        self.members.compactMap { member in member.message.map { "\(member.name): \($0)".escaped } }
    }

    /// A table for a terminal that shows on how many members each key is primary and installed.
    package var table: String {
        let listed = self.members.filter { $0.outcome == .done }
        var keys: [String] = []
        for key in listed.flatMap({ $0.keys ?? [] }) where !keys.contains(key) { keys.append(key) }
        let rows = keys.map { key in
            let first = listed.count { $0.keys?.first == key }
            let missing = listed.filter { $0.keys?.contains(key) != true }.map(\.name)
            let has = "\(listed.count - missing.count) of \(self.members.count)"
            return [key, "\(first)", missing.isEmpty ? has : "\(has); missing on \(missing.joined(separator: ", "))"]
                .map(\.escaped)
        }
        return TextTable.render([["key", "primary on", "installed on"]] + rows)
    }

    /// A line for a terminal that reports the action and how many members carried it out.
    package func summary(_ action: KeyRequest.Action) -> String {
        let verb =
            switch action {
            case .add: "added"
            case .use: "made primary"
            case .remove: "removed"
            case .list: "listed"
            }
        let done = self.members.count { $0.outcome == .done }
        return "\((self.key ?? "").escaped) \(verb) on \(done) of \(self.members.count) members\n"
    }
}

extension KeyRequest.Entry {
    fileprivate init(name: String, _ response: KeyResponse, isList: Bool) {
        self.name = name
        self.outcome = response.refusal == nil ? .done : .refused
        self.message = response.refusal ?? (response.remark.isEmpty ? nil : response.remark)
        self.keys = isList && response.refusal == nil ? response.fingerprints : nil
    }
}

extension KeyResponse {
    /// The keys' fingerprints, primary first. Agents up to Serf 0.9 do not name the primary key, but list it first.
    package var fingerprints: [String] {
        let first = self.primaryKey.isEmpty ? [] : [self.primaryKey]
        let texts = first + self.keys.filter { $0 != self.primaryKey }
        return texts.map { KeyRing.Key(base64: $0)?.fingerprint ?? "?" }
    }
}
