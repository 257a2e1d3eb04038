import DunlinControl
import LocalBroker
import Logging
import NIOCore

/// Passes the virtual address and its clients to the partner, for `node switchover` and before a stop.
extension VirtualAddressService {
    /// The timeout for a move. It is long enough even if keepalived reacts only to failed readiness checks.
    private static let moveTimeMax: TimeAmount = .seconds(6)
    /// The pause after disconnecting the clients, in which the last packets reach them and the host acknowledges their
    /// replies.
    private static let disconnectTime: Duration = .milliseconds(30)

    func respond(_ request: SwitchoverRequest, on node: StatusCollector) async throws -> SwitchoverRequest.Response {
        let status = try await node.respond()
        func result(_ partner: String, _ clients: [VirtualClient]) -> SwitchoverRequest.Response {
            .init(node: status.node.name, partner: partner, address: self.address.description, clients: clients)
        }
        guard request.step != .observe else {
            guard let holder = status.linkedMembers.first(where: self.isHeld(by:)) else {
                throw ControlFailure("no other node holds \(self.address) any longer")
            }
            return result(holder, try await Self.clients(of: holder, node))
        }
        guard status.node.isLeaving != true else { throw Self.alreadyMoving }
        let partner = try await self.choosePartner(status, node, requiresReplicas: true)
        let clients = await self.broker.virtualClients()
        var response = result(partner, clients)
        guard request.step == .move else { return response }
        let start = NIODeadline.now()
        // The move runs in a separate task, so that an interrupted command cannot leave it half done.
        try await Task { try await self.move(to: partner) }.value
        response.elapsedMilliseconds = Int((NIODeadline.now() - start).nanoseconds / 1_000_000)
        return response
    }

    /// Does nothing unless this host holds the address and a partner can take it.
    func releaseBeforeStop(_ node: StatusCollector) async {
        guard self.isHeld else { return }
        do {
            try await self.move(to: self.choosePartner(node.respond(), node, requiresReplicas: false))
        } catch {
            self.logger.notice("stopping without passing on the virtual address: \(error)")
        }
    }

    private static var alreadyMoving: ControlFailure {
        ControlFailure("the node is already stopping or moving the address; wait until it has finished")
    }

    /// - Throws: why no partner can take the address.
    private func choosePartner(
        _ status: StatusRequest.Response,
        _ node: StatusCollector,
        requiresReplicas: Bool
    ) async throws -> String {
        let (name, holders) = (status.node.name, status.virtualAddress?.holders ?? [])
        guard holders == [name] else {
            throw ControlFailure(
                holders.count == 1
                    ? "\(holders[0]) holds \(self.address); to move it to \(name), run this command on \(holders[0])"
                    : "\(holders.count) nodes hold \(self.address); correct that first"
            )
        }
        var reasons: [String] = []
        for partner in status.linkedMembers {
            let other = try await node.send(StatusRequest(), ofPeer: partner, within: .seconds(2))
            let isInSync = !requiresReplicas || status.isReplicated && other.isReplicated
            let obstacle = other.obstacle(toHolding: self.address.description)
            guard let reason = obstacle ?? (isInSync ? nil : "the replicas are not in sync") else { return partner }
            reasons.append("\(partner) cannot take \(self.address): \(reason)")
        }
        throw ControlFailure(reasons.isEmpty ? "no other node is reachable" : reasons.joined(separator: "; "))
    }

    /// Moves the address to a partner. The clients are disconnected first, because no packet reaches them once the
    /// address has moved.
    private func move(to partner: String) async throws {
        guard self.release.reserve() else { throw Self.alreadyMoving }
        defer { self.release.clear() }
        self.logger.notice(
            "passing the virtual address and its clients to another node",
            metadata: ["peer": "\(partner)"]
        )
        await self.broker.finishExchanges(onlyAtVirtualAddress: true)
        await self.broker.beginVirtualAddressMove()
        defer { self.broker.endVirtualAddressMove() }
        try await Task.sleep(for: Self.disconnectTime)
        self.release.request()
        let deadline = NIODeadline.now() + Self.moveTimeMax
        while self.isHeld || !self.isHeld(by: partner) {
            guard .now() < deadline else {
                throw ControlFailure(
                    "\(partner) has not taken \(self.address); see 'journalctl -u keepalived' on both hosts"
                )
            }
            // Polling is simplest, because the condition depends on both this host and the partner. No client waits for
            // this loop.
            try await Task.sleep(for: .milliseconds(20))
        }
    }

    private static func clients(of partner: String, _ node: StatusCollector) async throws -> [VirtualClient] {
        var clients: [VirtualClient] = []
        while true {
            let page = try await node.send(VirtualClientsRequest(after: clients.last?.number), ofPeer: partner).items
            clients += page
            if page.count < VirtualClientsRequest.pageSize { return clients }
        }
    }
}

extension ClusterNode {
    /// The commands of the control socket.
    func addVirtualAddressCommands(to router: inout ControlRouter) {
        let service = self.virtualAddress
        let missing = ControlFailure("this node runs without --virtual-address")
        router.add(SwitchoverRequest.self) { [status = self.statusCollector] request in
            guard let service else { throw missing }
            return try await service.respond(request, on: status)
        }
        router.add(StaleConnectionsRequest.self) { _ in
            guard let service else { throw missing }
            return StaleConnectionsRequest.Response(items: service.staleConnections)
        }
    }

    /// Registers the handlers for virtual address requests from other nodes.
    func addVirtualAddressRequests(to router: inout ControlRouter) {
        guard let service = self.virtualAddress else { return }
        router.add(AddressUpdate.self) { update in
            service.apply(update)
            return AddressUpdate.Response()
        }
        router.add(VirtualClientsRequest.self) { request in
            let limit = VirtualClientsRequest.pageSize
            let page = await service.broker.virtualClients(after: request.after ?? 0, limit: limit)
            return VirtualClientsRequest.Response(items: page)
        }
    }
}
