package import LocalBroker
package import NIOCore

/// Changes a user, role or ban on this node, and waits for the other members to confirm it.
package struct DirectoryChangeRequest: ControlRequest {
    package static let command: String = "directory-change"
    /// How long a caller should wait. The node gives up on other members much earlier.
    package static let timeout: TimeAmount = .seconds(60)

    package struct Response: Codable, Equatable, Sendable {
        /// The node that was asked.
        package var node: String
        /// The members that have not stored and applied the change, sorted. Includes this node if its write failed.
        package var pending: [String]
        /// Set if nothing was changed because the change was refused.
        package var refusal: DirectoryRefusal?
        /// The number of records written.
        package var changed: Int
        /// The records that the change names but left as they were, such as names that an import skipped.
        package var skipped: [DirectoryKey]
        /// How many imported users got the role `DirectoryRole.unrestrictedName`; nil if none did.
        package var unrestricted: Int?

        package init(
            node: String = "",
            pending: [String] = [],
            refusal: DirectoryRefusal? = nil,
            changed: Int = 0,
            skipped: [DirectoryKey] = []
        ) {
            self.node = node
            self.pending = pending
            self.refusal = refusal
            self.changed = changed
            self.skipped = skipped
        }
    }

    package var change: DirectoryChange
    /// Who made the change, for the log.
    package var author: String
    /// Reports the result without changing anything.
    package var isDryRun: Bool

    package init(change: DirectoryChange, author: String, isDryRun: Bool = false) {
        self.change = change
        self.author = author
        self.isDryRun = isDryRun
    }

    /// Applies the change. Imported users who had unrestricted access through the broker's password file keep it.
    package func respond(by service: DirectoryService, of broker: Broker) async -> Response {
        guard case .importBatch(var batch) = self.change else { return await service.respond(self) }
        let names: Set<UserName> = broker.unrestrictedUsers(in: batch)
        guard !names.isEmpty else { return await service.respond(self) }
        batch.roles.append(DirectoryImport.Role(name: DirectoryRole.unrestrictedName, role: DirectoryRole()))
        for index in batch.users.indices where names.contains(UserName(batch.users[index].name)) {
            batch.users[index].user.roles = [DirectoryRole.unrestrictedName]
        }
        var request: DirectoryChangeRequest = self
        request.change = .importBatch(batch)
        var response: Response = await service.respond(request)
        response.unrestricted = names.count
        return response
    }
}
