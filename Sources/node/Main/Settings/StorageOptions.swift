import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import Support

/// The settings for persistent storage.
struct StorageOptions: OptionsWithTraits {
    static let traits: SettingTraits = SettingTraits(CodingKeys.self, sameOnAllNodes: [.sync, .writeDelay])

    @Option(
        help: ArgumentHelp(
            "Directory for persistent sessions and retained messages, or off to keep them only in memory. (default: $XDG_STATE_HOME/dunlin/NAME)",
            valueName: "dir"
        )
    )
    var data: DataLocation?

    @Option(
        help: ArgumentHelp(
            "When to flush writes to disk: always (before acknowledging), an interval in milliseconds, or os (left to the operating system).",
            valueName: "when"
        )
    )
    var sync = SyncTime.always

    @Option(
        help: .number(
            "Batch writes for this long to reduce flash wear. Acknowledgements are delayed too.",
            "ms",
            default: \.writeDelay.settingMilliseconds
        ),
        transform: Number.milliseconds(0...2000)
    )
    var writeDelay = BrokerConfiguration.standard.writeDelay.settingMilliseconds

    @Option(
        help: .number(
            "Memory for each offline client's queue; further messages are kept only on disk.",
            "bytes",
            default: \.queueMemoryBytes
        ),
        transform: Number.bytes(1024...BrokerConfiguration.bytesMax)
    )
    var queueMemory = BrokerConfiguration.standard.queueMemoryBytes

    @Option(
        help: .number(
            "How long the disk must be full or failing before MQTT 5 messages are refused instead of delayed.",
            "seconds",
            default: \.refusalDelay.settingSeconds
        ),
        transform: Number.seconds(0...3600)
    )
    var refusalDelay: Int = BrokerConfiguration.standard.refusalDelay.settingSeconds

    /// The directory to use if `data` is not set. It follows from the environment and the node's name.
    var defaultDirectory: String?

    /// The effective data directory; nil if there is none.
    var directory: String? { self.data == nil ? self.defaultDirectory : self.data?.path }

    func apply(to configuration: inout BrokerConfiguration) {
        configuration.storage = self.directory.map { .directory($0) } ?? .none
        configuration.storageSync = self.sync.policy
        configuration.writeDelay = .milliseconds(self.writeDelay)
        configuration.queueMemoryBytes = self.queueMemory
        configuration.refusalDelay = .seconds(self.refusalDelay)
    }

    /// Settings that contradict each other.
    ///
    /// - Parameter given: the settings that have a value from any source.
    func conflicts(given: Set<String>) -> [String] {
        guard self.directory == nil else { return [] }
        guard self.data == .off else {
            return ["this user has no home directory for the data: \(DataLocation.choices)"]
        }
        return ["sync", "write-delay", "queue-memory", "refusal-delay"].filter(given.contains).map {
            "\($0) has no effect without a data directory, but data is off: remove one of the two settings"
        }
    }
}

/// The value of `--sync`.
enum SyncTime: SettingValue, Equatable {
    case always
    case milliseconds(Int)
    case os

    static let valid = "always, os, or milliseconds from 1 to 60000, such as 100"

    init?(argument: String) {
        switch argument.lowercased() {
        case "always": self = .always
        case "os": self = .os
        default:
            guard let number = Int(argument), 1...60_000 ~= number else { return nil }
            self = .milliseconds(number)
        }
    }

    var defaultValueDescription: String {
        switch self {
        case .always: "always"
        case .milliseconds(let number): "\(number)"
        case .os: "os"
        }
    }

    var policy: StorageSync {
        switch self {
        case .always: .always
        case .milliseconds(let number): .every(.milliseconds(number))
        case .os: .os
        }
    }
}
