import Protocol

extension MQTTClientConfiguration {
    /// The idle time after which the client sends PINGREQ. Defaults to 60 seconds; zero disables it.
    ///
    /// It is stored in ``keepAliveSeconds``, rounded up to whole seconds and limited to 65,535.
    public var keepAlive: Duration {
        get { .seconds(self.keepAliveSeconds) }
        set { self.keepAliveSeconds = UInt16(intervalOf: newValue) }
    }

    /// How long to wait for a response before closing the connection. Defaults to 10 seconds, and must be positive.
    ///
    /// It is stored in ``responseSeconds``, rounded up to whole seconds.
    public var responseTimeout: Duration {
        get { .seconds(self.responseSeconds) }
        set { self.responseSeconds = Int(clamping: UInt32(intervalOf: newValue)) }
    }
}

extension MQTTClientConfiguration.SessionLife {
    /// A session that persists after its connection has ended. With MQTT 3, the server decides for how long.
    ///
    /// - Parameter expiry: How long the session persists, rounded up to whole seconds, or `nil` for no limit.
    public static func persistent(expiry: Duration?) -> MQTTClientConfiguration.SessionLife {
        .kept(seconds: expiry.map { UInt32(intervalOf: $0) } ?? .max)
    }
}

extension Reconnect {
    /// The maximum delay after all servers have failed once. Defaults to 0.5 seconds, and doubles each round.
    public var firstPause: Duration {
        get { .seconds(Self.usablePause(self.firstPauseSeconds)) }
        set { self.firstPauseSeconds = newValue / .seconds(1) }
    }

    /// The upper limit of the delay between rounds. Defaults to 30 seconds.
    public var longestPause: Duration {
        get { .seconds(Self.usablePause(self.longestPauseSeconds)) }
        set { self.longestPauseSeconds = newValue / .seconds(1) }
    }

    /// Limits a number of seconds to what a timer can represent.
    static func usablePause(_ seconds: Double) -> Double {
        seconds > 0 ? min(seconds, Double(UInt32.max)) : 0
    }
}
