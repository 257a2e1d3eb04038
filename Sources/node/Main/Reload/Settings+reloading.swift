import ArgumentParser
import Dunlin

extension Settings {
    /// A running broker's configuration with the reloadable values of these settings.
    ///
    /// The options are copied into the configuration by the same code as at startup. Settings that are not reloadable
    /// get their values from startup again, so they do not change.
    ///
    /// - Parameter startup: the `entries` with which the node was started.
    /// - Throws: only if the declaration of the flags is wrong, which a test would show.
    func reloading(_ running: BrokerConfiguration, startup: [String: SettingEntry]) throws -> BrokerConfiguration {
        let catalogue = SettingCatalogue(self.options)
        var entries = startup
        for key in catalogue.traits.reloadable { entries[key] = self.entries[key] }
        var options = try NodeOptions.parse(catalogue.arguments(of: entries))
        options.limits.givenKeys = Array(entries.keys)

        var configuration = running
        // The access and storage options are not applied again, because that would overwrite what the node added to
        // those parts of the configuration at startup.
        options.mqtt.apply(to: &configuration)
        options.limits.apply(to: &configuration)
        for edited in self.options.brokerListeners(anyAddress: ClusterNodeConfiguration.anyAddress) {
            guard let index = running.listeners.firstIndex(where: { $0.name == edited.name }) else { continue }
            configuration.listeners[index].connectRate = edited.connectRate
        }
        return configuration
    }
}
