import Support

extension BridgeConfiguration {
    /// The keep alive of the remote connection, rounded up to seconds. Defaults to 60 seconds; `.zero` disables it.
    public var keepAlive: Duration {
        get { .seconds(self.keepAliveSeconds) }
        set { self.keepAliveSeconds = newValue.settingSeconds }
    }

    /// How long the remote broker keeps the session, rounded up to seconds. Defaults to seven days.
    ///
    /// `.zero` requests a clean session. With `UInt32.max` seconds or more, the session never expires.
    public var sessionExpiry: Duration {
        get { .seconds(self.sessionExpirySeconds) }
        set { self.sessionExpirySeconds = newValue.settingSeconds }
    }

    /// How long after its publication a queued message expires, rounded up to seconds. Defaults to `nil`: no limit.
    public var queueAge: Duration? {
        get { self.queueAgeSeconds.map { .seconds($0) } }
        set { self.queueAgeSeconds = newValue?.settingSeconds }
    }

    /// The maximum delay between connection attempts, rounded up to seconds. Defaults to 60 seconds.
    public var maximumRetry: Duration {
        get { .seconds(self.maximumRetrySeconds) }
        set { self.maximumRetrySeconds = newValue.settingSeconds }
    }

    /// How long the bridge waits for an acknowledgement before it reconnects, rounded up to seconds. Defaults to
    /// 60 seconds.
    public var acknowledgementTimeout: Duration {
        get { .seconds(self.acknowledgementTimeoutSeconds) }
        set { self.acknowledgementTimeoutSeconds = newValue.settingSeconds }
    }
}
