package import LocalBroker

/// Requests the members and backlog of each share group on a node.
package struct GroupsRequest: ControlRequest {
    package static let command: String = "groups"
    private static let countMax: Int = 1_000

    package init() {}

    package struct Item: Codable, Equatable, Sendable {
        package var group: String
        package var filter: String
        package var connectedMembers: Int
        package var offlineMembers: Int
        package var queuedMessages: Int
        package var inFlightMessages: Int
        package var oldestAgeSeconds: Int

        enum CodingKeys: String, CodingKey {
            case group, filter
            case connectedMembers = "members_connected"
            case offlineMembers = "members_offline"
            case queuedMessages = "queued_messages"
            case inFlightMessages = "inflight_messages"
            case oldestAgeSeconds = "oldest_message_age_seconds"
        }
    }

    package struct Response: Codable, Equatable, Sendable {
        /// Sorted by group and filter.
        package var groups: [Item]
        /// The groups with the fewest queued messages were omitted.
        package var truncated: Bool
    }

    package func respond(by broker: Broker) async -> Response {
        let all: [Item] = await broker.groupStatus().map { Item(wholeFilter: $0.key, $0.value) }
        let largest: [Item] = all.sorted {
            ($1.queuedMessages, $0.key.0, $0.key.1) < ($0.queuedMessages, $1.key.0, $1.key.1)
        }
        return Response(
            groups: largest.prefix(Self.countMax).sorted { $0.key < $1.key },
            truncated: all.count > Self.countMax
        )
    }
}

extension GroupsRequest.Item {
    fileprivate var key: (String, String) { (self.group, self.filter) }

    fileprivate init(wholeFilter: [UInt8], _ status: GroupStatus) {
        let parts: [ArraySlice<UInt8>] = wholeFilter.split(
            separator: UInt8(ascii: "/"),
            maxSplits: 2,
            omittingEmptySubsequences: false
        )
        self.init(
            group: String(decoding: parts.dropFirst().first ?? [], as: UTF8.self),
            filter: String(decoding: parts.dropFirst(2).first ?? [], as: UTF8.self),
            connectedMembers: status.connectedMembers,
            offlineMembers: status.offlineMembers,
            queuedMessages: status.queuedMessages,
            inFlightMessages: status.inFlightMessages,
            oldestAgeSeconds: status.oldestAgeSeconds
        )
    }
}

extension GroupsRequest.Response {
    /// Sums the responses of several nodes.
    package init(summing responses: [GroupsRequest.Response]) {
        var groups: [GroupsRequest.Item] = []
        for item in responses.flatMap(\.groups).sorted(by: { $0.key < $1.key }) {
            guard var sum: GroupsRequest.Item = groups.last, sum.key == item.key else {
                groups.append(item)
                continue
            }
            // The sums wrap around, so that a faulty peer's counts cannot cause an overflow trap.
            sum.connectedMembers &+= item.connectedMembers
            sum.offlineMembers &+= item.offlineMembers
            sum.queuedMessages &+= item.queuedMessages
            sum.inFlightMessages &+= item.inFlightMessages
            sum.oldestAgeSeconds = max(sum.oldestAgeSeconds, item.oldestAgeSeconds)
            groups[groups.count - 1] = sum
        }
        self.init(groups: groups, truncated: responses.contains(where: \.truncated))
    }
}
