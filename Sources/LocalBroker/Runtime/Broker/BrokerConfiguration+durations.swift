import Support

extension BrokerConfiguration {
    /// The time allowed for a new connection to send its CONNECT packet, rounded up to seconds. Defaults to 10 seconds;
    /// the minimum is 1.
    public var connectTimeout: Duration {
        get { .seconds(self.connectTimeoutSeconds) }
        set { self.connectTimeoutSeconds = max(1, newValue.settingSeconds) }
    }

    /// The maximum keep alive of MQTT 5 clients, rounded up to seconds. Defaults to `nil`: no limit.
    ///
    /// This is ``maximumKeepAlive`` as a duration. Values are clamped to the range from 1 to 65,535 seconds.
    public var maximumKeepAliveInterval: Duration? {
        get { self.maximumKeepAlive.map { .seconds($0) } }
        set { self.maximumKeepAlive = newValue.map { UInt16(clamping: max(1, $0.settingSeconds)) } }
    }

    /// The maximum session expiry interval, rounded up to seconds. Defaults to `nil`: no limit.
    ///
    /// This is ``maximumSessionExpiry`` as a duration. `.zero` disables persistent sessions.
    public var maximumSessionExpiryInterval: Duration? {
        get { self.maximumSessionExpiry == .max ? nil : .seconds(self.maximumSessionExpiry) }
        set { self.maximumSessionExpiry = newValue.map { UInt32(clamping: $0.settingSeconds) } ?? .max }
    }

    /// How long the wills of an unreachable node's clients wait after its replica is promoted here, rounded up to
    /// seconds.
    ///
    /// Defaults to `nil`: 1.5 times the client's keep alive, within one to ten minutes.
    public var failoverWillDelay: Duration? {
        get { self.failoverWillDelaySeconds.map { .seconds($0) } }
        set { self.failoverWillDelaySeconds = newValue.map { UInt32(clamping: $0.settingSeconds) } }
    }

    /// How long writes are batched, rounded up to milliseconds. Defaults to `.zero`; the maximum is 2 seconds.
    ///
    /// Acknowledgements wait for the write. Messages delivered during the delay are never written, which reduces flash
    /// wear.
    public var writeDelay: Duration {
        get { .milliseconds(self.writeDelayMilliseconds) }
        set { self.writeDelayMilliseconds = min(newValue.settingMilliseconds, WriteDelay.millisecondsMax) }
    }

    /// How long the disk must be full or failing before MQTT 5 messages are refused instead of delayed, rounded up to
    /// seconds. Defaults to 20 seconds.
    public var refusalDelay: Duration {
        get { .seconds(self.refusalDelaySeconds) }
        set { self.refusalDelaySeconds = newValue.settingSeconds }
    }

    /// The interval between updates of the `$SYS` topics, rounded up to seconds. Defaults to 10 seconds; `.zero`
    /// disables them.
    public var systemInterval: Duration {
        get { .seconds(self.systemIntervalSeconds) }
        set { self.systemIntervalSeconds = newValue.settingSeconds }
    }
}

extension BrokerConfiguration.FlapLimit {
    /// Creates a limit that bans a client for `holdOff` if it connects more than `connects` times in a period.
    public init(connects: Int, within: Duration, holdOff: Duration) {
        self.init(connects: connects, withinSeconds: within.settingSeconds, holdOffSeconds: holdOff.settingSeconds)
    }

    /// The period over which connections are counted, rounded up to seconds. The minimum is 1 second.
    public var within: Duration {
        get { .seconds(self.withinSeconds) }
        set { self.withinSeconds = max(1, newValue.settingSeconds) }
    }

    /// The duration of the ban, rounded up to seconds. The minimum is 1 second.
    public var holdOff: Duration {
        get { .seconds(self.holdOffSeconds) }
        set { self.holdOffSeconds = max(1, newValue.settingSeconds) }
    }
}

extension AccessConfiguration {
    /// The time allowed for an authenticator or authorizer, rounded up to seconds. Defaults to 10 seconds; the minimum
    /// is 1. A timeout denies the request.
    public var decisionTimeout: Duration {
        get { .seconds(self.decisionTimeoutSeconds) }
        set { self.decisionTimeoutSeconds = max(1, newValue.settingSeconds) }
    }

    /// How long an authorizer's publish decisions are cached, rounded up to seconds. Defaults to 60 seconds; `.zero`
    /// disables the cache.
    public var decisionCache: Duration {
        get { .seconds(self.decisionCacheSeconds) }
        set { self.decisionCacheSeconds = newValue.settingSeconds }
    }
}

extension BrokerHooks {
    /// The time after which a hook's task is cancelled, rounded up to seconds. Defaults to 10 seconds; the minimum
    /// is 1.
    public var timeout: Duration {
        get { .seconds(self.timeoutSeconds) }
        set { self.timeoutSeconds = max(1, newValue.settingSeconds) }
    }
}
