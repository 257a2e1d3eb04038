import Support

extension ClusterNodeConfiguration {
    /// The period over which a stopping node redirects its clients, rounded up to seconds. Defaults to 3 seconds; the
    /// maximum is one hour.
    public var drain: Duration {
        get { .seconds(self.drainSeconds) }
        set { self.drainSeconds = newValue.settingSeconds }
    }

    /// How long a stopping node returns 503 from `/readyz` while still accepting clients, rounded up to seconds.
    /// Defaults to `.zero`.
    public var drainNotice: Duration {
        get { .seconds(self.drainNoticeSeconds) }
        set { self.drainNoticeSeconds = newValue.settingSeconds }
    }

    /// The time within which a subscriber must return to get a replay of ``failoverReplayFilters``, rounded up to
    /// seconds. Defaults to two minutes; the range is from one second to one hour.
    public var failoverReplay: Duration {
        get { .seconds(self.failoverReplaySeconds) }
        set { self.failoverReplaySeconds = newValue.settingSeconds }
    }
}
