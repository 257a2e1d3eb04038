import Support

extension BrokerConfiguration {
    /// An expiry interval for the messages on some topics whose publisher has not set one.
    public struct MessageExpiryRule: Sendable, Equatable {
        /// A topic filter outside `$SYS` and `$share`, such as `commands/#`.
        public var filter: String
        /// The lifetime of a message, from 1 to 4,294,967,295 seconds.
        public var interval: Duration

        /// The valid intervals, in seconds.
        package static let secondsRange: ClosedRange<Int> = 1...Int(UInt32.max)

        /// Creates a rule. The broker validates it at startup.
        public init(filter: String, interval: Duration) {
            self.filter = filter
            self.interval = interval
        }
    }

    /// Whether a filter is valid in `messageExpiryRules` and `stampFilters`.
    package static func isIngressFilter(_ filter: String) -> Bool { FailoverReplay.isValid(filter: filter) }

    func validateIngress() throws(BrokerError) {
        let filters = [("message expiry rule", self.messageExpiryRules.map(\.filter)), ("stamp", self.stampFilters)]
        for (what, filters) in filters {
            guard let filter = filters.first(where: { !Self.isIngressFilter($0) }) else { continue }
            throw .cannotUse(
                what: "\(what) for '\(filter.logged)'",
                reason: "expected a topic filter outside $SYS and $share, such as plant/#"
            )
        }
        let range = MessageExpiryRule.secondsRange
        for rule in self.messageExpiryRules
        where rule.interval < .seconds(range.lowerBound) || rule.interval > .seconds(range.upperBound) {
            throw .cannotUse(
                what: "message expiry rule for '\(rule.filter.logged)'",
                reason: "expected an interval from 1 to \(range.upperBound) seconds, such as .seconds(300)"
            )
        }
    }
}
