/// The size of the routing table.
package struct RoutingStatistics: Sendable, Equatable {
    /// Filters with at least one receiver.
    package var filterCount: Int
    package var routeCount: Int
    /// The memory of both copies of the table in bytes, including unused capacity.
    package var bytes: Int
}
