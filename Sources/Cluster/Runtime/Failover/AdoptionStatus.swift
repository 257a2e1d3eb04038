import DunlinClusterCore

/// The progress of this node's adoption of a failed member's sessions.
package struct AdoptionStatus: Sendable, Equatable {
    package var primary: String
    /// Nil until the replica has been promoted.
    package var sessionsLeft: Int?
    /// The bytes received so far for the queues that are still arriving in pages.
    package var receivedBytes: Int
}

extension PromotionShell {
    func adoptions(receivedBytes: Int) -> [AdoptionStatus] {
        self.promoted.filter {
            !$1.isClosing && ($1.isAdopting || $1.promotedReplica == nil) && $1.promotedReplica?.sessionCount != 0
        }
        .map {
            AdoptionStatus(
                primary: $0.name,
                sessionsLeft: $1.promotedReplica?.sessionCount,
                receivedBytes: receivedBytes
            )
        }
    }
}
