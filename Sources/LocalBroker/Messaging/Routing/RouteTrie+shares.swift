import Protocol

/// Shared subscriptions: a filter that begins with `$share/` names a group, and its routes are the group's members.
///
/// To the rest of the table, a group is one receiver of its filter. The reader chooses a member for each message. A
/// peer counts as one member, which represents all the members on that node.
extension RouteTrie {
    /// Whether a filter is that of a share group.
    static func isShared(_ filter: [UInt8]) -> Bool {
        filter.first == UInt8(ascii: "$") && filter.starts(with: "$share/".utf8)
    }

    /// The part of a shared filter that topics are matched with; nil if the filter is an ordinary one.
    static func sharedFilter(_ filter: [UInt8]) -> [UInt8]? {
        guard Self.isShared(filter), let slash = filter[7...].firstIndex(of: UInt8(ascii: "/")),
            slash + 1 < filter.count
        else {
            return nil
        }
        return Array(filter[(slash + 1)...])
    }

    /// Adds a connected member, or replaces its existing route.
    func join(_ filter: [UInt8], of topicFilter: [UInt8], _ route: Route, changes: inout [RouteChange]?) {
        guard let location = self.location(of: topicFilter, making: true) else {
            assertionFailure("A shared subscription without a filter is not valid [MQTT-4.8.2-2]")
            return
        }
        let group = self.groups.number(of: filter) ?? self.addGroup(filter, at: location)
        let members = RunLocation(kind: route.subscriber.isPeer ? .peers : .present, node: group)
        self.noting(filter, at: members, in: &changes) {
            self.removeMember(route.subscriber, from: RunLocation(kind: .offline, node: group))
            self.put(route, at: members)
        }
    }

    private func addGroup(_ filter: [UInt8], at location: RunLocation) -> UInt32 {
        let group = self.groups.add(filter, node: location.node, isMultiLevel: location.isMultiLevel)
        self.put(Route(subscriber: Self.subscriber(ofGroup: group), options: SubscriptionOptions(qos: 0)), at: location)
        return group
    }

    private static func subscriber(ofGroup group: UInt32) -> SubscriberID {
        SubscriberID(shard: 0, slot: group, kind: .group)
    }

    /// Removes a connected or offline member, or a peer.
    func leave(_ filter: [UInt8], of topicFilter: [UInt8], _ subscriber: SubscriberID, changes: inout [RouteChange]?) {
        guard let group = self.groups.number(of: filter) else { return }
        self.noting(filter, at: RunLocation(kind: .present, node: group), in: &changes) {
            if subscriber.isPeer {
                self.removeMember(subscriber, from: RunLocation(kind: .peers, node: group))
            } else {
                self.removeMember(subscriber, from: RunLocation(kind: .present, node: group))
                self.removeMember(subscriber, from: RunLocation(kind: .offline, node: group))
            }
        }
        self.endGroupIfEmpty(group, filter)
    }

    /// Records that a member has gone offline or has reconnected.
    func setOffline(_ filter: [UInt8], _ subscriber: SubscriberID, isOffline: Bool, changes: inout [RouteChange]?) {
        guard let group = self.groups.number(of: filter) else { return }
        let from = RunLocation(kind: isOffline ? .present : .offline, node: group)
        guard let position = self.find(subscriber, in: self.run(at: from).pointee) else { return }
        let route = self.routes(of: self.run(at: from).pointee)[position]
        self.noting(filter, at: from, in: &changes) {
            self.remove(position: position, at: from)
            self.put(route, at: RunLocation(kind: isOffline ? .offline : .present, node: group))
        }
    }

    /// Updates a member's route after its session has moved to another shard.
    func retargetMember(_ filter: [UInt8], from: SubscriberID, to: SubscriberID) {
        guard let group = self.groups.number(of: filter) else { return }
        for kind in [RunLocation.Kind.present, .offline] {
            let location = RunLocation(kind: kind, node: group)
            guard let position = self.find(from, in: self.run(at: location).pointee) else { continue }
            var route = self.routes(of: self.run(at: location).pointee)[position]
            route.subscriber = to
            self.remove(position: position, at: location)
            self.put(route, at: location)
        }
    }

    private func removeMember(_ subscriber: SubscriberID, from location: RunLocation) {
        guard let position = self.find(subscriber, in: self.run(at: location).pointee) else { return }
        self.remove(position: position, at: location)
    }

    /// Removes a group if it has no members left.
    private func endGroupIfEmpty(_ group: UInt32, _ filter: [UInt8]) {
        let members = self.groups.base[Int(group)]
        guard members.isEmpty else { return }
        let location = RunLocation(kind: members.isMultiLevel == 1 ? .multiLevel : .exact, node: members.node)
        self.removeMember(Self.subscriber(ofGroup: group), from: location)
        self.groups.remove(filter, number: group)
        self.removeIfBare(location.node)
    }

    /// Removes a peer from a group if its route is unmarked, and otherwise clears the mark.
    func sweepGroup(_ group: UInt32, _ peer: SubscriberID) {
        guard let filter = self.groups.filter(of: group) else { return }
        self.sweep(peer, at: RunLocation(kind: .peers, node: group))
        self.endGroupIfEmpty(group, filter)
    }

    /// The combined interest of this node's own members.
    func interest(ofGroup group: UInt32) -> RouteInterest? {
        let members = self.groups.base[Int(group)]
        let interests = [members.present, members.offline].compactMap { self.interest(in: $0) }
        guard let qos = interests.map(\.qos).max() else { return nil }
        return RouteInterest(
            qos: qos,
            isPersistent: interests.contains(where: \.isPersistent),
            online: RouteInterest.reported(members.present.count),
            offline: members.offline.isEmpty ? .none : .waiting
        )
    }
}
