import Logging
import NIOCore
import Synchronization

/// Counts connections against their limits. Shared by all loops, and used when a connection opens or closes.
package final class Admission: Sendable {
    /// How many connections beyond the limit may wait to be refused with a CONNACK. Further ones are closed
    /// immediately.
    static let refusalsMax = 256

    /// The memory for the connections' large packets.
    let uploads: Mutex<UploadBudget> = Mutex(UploadBudget())

    private let connectionLimit: Atomic<Int> = Atomic(0)
    /// `refusalsMax`, or less if the process's open file limit is low.
    private let refusalLimit: Int
    /// `Int.max` for no limit.
    private let perOriginMax: Atomic<Int> = Atomic(0)
    private let open = Atomic<Int>(0)
    private let origins = Mutex<[AddressOrigin: Int]>([:])

    init(_ configuration: BrokerConfiguration) {
        self.refusalLimit = min(Self.refusalsMax, (FileDescriptors.limit ?? .max) / 4)
        self.apply(configuration)
    }

    /// Applies new limits without closing connections. Connections that were opened before an address limit was enabled
    /// do not count towards it.
    func apply(_ configuration: BrokerConfiguration) {
        self.connectionLimit.store(self.connectionLimit(for: configuration), ordering: .relaxed)
        self.perOriginMax.store(configuration.maximumConnectionsPerAddress ?? .max, ordering: .relaxed)
    }

    /// The configured limit, lowered to what the open file limit allows.
    private func connectionLimit(for configuration: BrokerConfiguration) -> Int {
        let files = FileDescriptors.limit ?? .max
        let standard = max(files - 2 * self.refusalLimit, 1)
        guard let wanted = configuration.maximumConnections else { return standard }
        // An explicit limit may also use the descriptors that are otherwise left for refusing clients.
        let possible = max(standard, files - Self.refusalsMax)
        if wanted > possible, configuration.promotion == nil {
            configuration.logger.warning(
                """
                --max-connections is \(wanted), but the open file limit of \(files) allows only \(possible) \
                connections; lower the setting, or raise the limit to \(Self.refusalsMax) more than the setting \
                (ulimit -n, LimitNOFILE= in a systemd unit, --ulimit nofile= for a container)
                """
            )
        }
        return min(wanted, possible)
    }

    var connectionsMax: Int { self.connectionLimit.load(ordering: .relaxed) }

    /// Connections that are open.
    var count: Int { self.open.load(ordering: .relaxed) }

    /// Counts a connection, even one that exceeds a limit. `leave` must follow.
    ///
    /// - Returns: the limit that it exceeds, if any.
    func enter(_ listener: ListenerContext) -> Limit? {
        let count = self.open.add(1, ordering: .relaxed).newValue
        let own = listener.openConnections.add(1, ordering: .relaxed).newValue
        let excess = max(
            count.subtractingSaturated(self.connectionsMax),
            own.subtractingSaturated(listener.configuration.maximumConnections ?? .max)
        )
        if excess > self.refusalLimit { return .accept }
        if count > self.connectionsMax { return .connections }
        return excess > 0 ? .listenerConnections : nil
    }

    func leave(_ listener: ListenerContext) {
        self.open.subtract(1, ordering: .relaxed)
        listener.openConnections.subtract(1, ordering: .relaxed)
    }

    /// Counts a client from this address. Returns false, without counting it, if the address has reached its limit.
    func enter(from origin: AddressOrigin) -> Bool {
        let max: Int = self.perOriginMax.load(ordering: .relaxed)
        return self.origins.withLock { origins in
            let count = origins[origin, default: 0]
            guard count < max else { return false }
            origins[origin] = count + 1
            return true
        }
    }

    func leave(from origin: AddressOrigin) {
        self.origins.withLock { origins in
            guard let count = origins[origin] else { return }
            origins[origin] = count > 1 ? count - 1 : nil
        }
    }

    /// The address to count by; nil if addresses have no limit, or the client has no address.
    func origin(of address: SocketAddress?) -> AddressOrigin? {
        self.perOriginMax.load(ordering: .relaxed) == .max ? nil : address.flatMap { AddressOrigin($0) }
    }
}

extension Int {
    fileprivate func subtractingSaturated(_ other: Int) -> Int {
        let (result, overflow) = self.subtractingReportingOverflow(other)
        return overflow ? .min : result
    }
}
