import Dunlin
import Logging

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

extension NodeOptions {
    /// The broker's configuration according to these settings.
    var brokerConfiguration: BrokerConfiguration {
        var configuration = BrokerConfiguration()
        configuration.listeners = self.brokerListeners(anyAddress: ClusterNodeConfiguration.anyAddress)
        self.mqtt.apply(to: &configuration)
        self.limits.apply(to: &configuration)
        self.access.apply(to: &configuration)
        configuration.access.trustedProxies = self.wsListener.wsTrustedProxy.map(\.text)
        self.storage.apply(to: &configuration)
        configuration.systemInterval = .seconds(self.output.sysInterval)
        configuration.publishesClientEvents = self.output.clientEvents
        configuration.logger = Logger(label: "dunlin.broker")
        return configuration
    }
}

extension OutputOptions {
    /// Sends all logs to standard error. Must be called once in a process.
    ///
    /// - Returns: the stream, to be finished before the process ends.
    func beginLogging(format: LogFormat) -> LogStream {
        let log = LogStream(STDERR_FILENO, format: format, level: self.logLevel.level)
        LoggingSystem.bootstrap { NodeLogHandler(label: $0, stream: log) }
        return log
    }
}
