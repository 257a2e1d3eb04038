extension Properties {
    /// ``messageExpiryInterval`` as a duration, rounded up to whole seconds and limited to the range of the property.
    public var messageExpiry: Duration? {
        get { self.messageExpiryInterval.map { .seconds($0) } }
        set { self.messageExpiryInterval = newValue.map { UInt32(intervalOf: $0) } }
    }
}

extension Message {
    /// The lifetime of the message, rounded up to whole seconds, or `nil` if it does not expire. MQTT 5 only.
    public var expiry: Duration? {
        get { self.properties.messageExpiry }
        set { self.properties.messageExpiry = newValue }
    }
}

extension Will {
    /// The delay before the server publishes the will, rounded up to whole seconds, or `nil` for none. MQTT 5 only.
    public var delay: Duration? {
        get { self.properties.willDelayInterval.map { .seconds($0) } }
        set { self.properties.willDelayInterval = newValue.map { UInt32(intervalOf: $0) } }
    }
}

extension UnsignedInteger where Self: FixedWidthInteger {
    /// Converts a duration to the whole seconds of an MQTT interval, limited to the range of this type.
    ///
    /// It rounds up, because zero has a special meaning in most intervals.
    package init(intervalOf duration: Duration) {
        // Reading the components of a longer duration would trap.
        let (seconds, attoseconds) = Swift.min(Swift.max(duration, .zero), .seconds(Int64.max)).components
        self.init(clamping: attoseconds > 0 ? seconds + 1 : seconds)
    }
}
