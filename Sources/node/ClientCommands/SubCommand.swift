import ArgumentParser
import DunlinClient
import Protocol
import Support

/// `node sub`: prints messages, with the flags of `mosquitto_sub`.
struct SubCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "sub",
        abstract: "Subscribe to topics and print messages, like mosquitto_sub.",
        usage: "\(ProgramName.current) sub [-h <host>] -t <filter> … [options]",
        helpNames: .customLong("help")
    )

    enum Retained: String, ExpressibleByArgument, CaseIterable {
        case always, new, never

        var handling: Subscription.RetainHandling {
            switch self {
            case .always: .send
            case .new: .sendIfNew
            case .never: .doNotSend
            }
        }
    }

    @Option(
        name: [.customShort("t"), .customLong("topic")],
        parsing: .unconditionalSingleValue,
        help: ArgumentHelp(
            "Topic filter to subscribe to; + matches one level and # all remaining levels. Can be repeated.",
            valueName: "filter"
        )
    )
    var topics: [String] = []

    @Option(
        name: [.customShort("T"), .customLong("filter-out")],
        parsing: .unconditionalSingleValue,
        help: ArgumentHelp("Do not print messages that match this filter. Can be repeated.", valueName: "filter")
    )
    var withoutTopics: [String] = []

    @Option(
        name: [.customShort("U"), .customLong("unsubscribe")],
        parsing: .unconditionalSingleValue,
        help: ArgumentHelp("Remove this subscription from a persistent session. Can be repeated.", valueName: "filter")
    )
    var endedTopics: [String] = []

    @Option(
        name: .customShort("C"),
        parsing: .unconditional,
        help: ArgumentHelp("Exit after receiving this many messages.", valueName: "count")
    )
    var count: Int?

    @Flag(name: .customShort("E"), help: "Exit once the broker has acknowledged the subscriptions.")
    var endsWhenGranted = false

    @Flag(help: "Print only retained messages, and exit at the first non-retained message.")
    var retainedOnly = false

    @Flag(help: "Delete each received retained message from the broker.")
    var removeRetained = false

    @Flag(help: "Preserve the retain flag set by the publisher. (MQTT 5)")
    var retainAsPublished = false

    @Option(
        parsing: .unconditional,
        help: "When the broker sends retained messages: always, new (new subscriptions only) or never. (MQTT 5)"
    )
    var retainHandling: Retained?

    @OptionGroup(title: "Output") var printing: PrintingArguments
    @OptionGroup(title: "Connection") var connection: ConnectionArguments

    func validate() throws {
        guard !self.filters.isEmpty || !self.endedTopics.isEmpty else {
            throw ValidationError("a topic filter is required; specify -t")
        }
        for filter in self.filters + self.withoutTopics + self.endedTopics where !TopicFilter.isValid(filter) {
            throw ValidationError(
                """
                '\(filter.escaped)' is not a valid topic filter: + and # must each occupy a whole level, and # must \
                be last
                """
            )
        }
        if let count, count < 1 { throw ValidationError("-C must be at least 1") }
        if self.printing.skipsRetained, self.retainedOnly {
            throw ValidationError("-R and --retained-only cannot be used together")
        }
    }

    private var filters: [String] { self.topics + (self.connection.topic.map { [$0] } ?? []) }

    private var subscriptions: [Subscription] {
        self.filters.map { filter in
            Subscription(
                filter: filter,
                maximumQoS: self.connection.qos.qos,
                retainAsPublished: self.retainAsPublished,
                retainHandling: self.printing.skipsRetained ? .doNotSend : self.retainHandling?.handling ?? .send
            )
        }
    }

    func run() async throws {
        var configuration = try self.connection.configuration(standard: .v311)
        // Limit the window, so that messages that will not be printed stay queued at the server.
        if let count { configuration.receiveMaximum = UInt16(min(count, Int(configuration.receiveMaximum))) }
        if self.removeRetained {
            // The send queue is unlimited. The deletions may be acknowledged only after all retained messages have
            // arrived, so waiting for room could deadlock. The broker's retained messages bound the number of
            // deletions.
            configuration.queue.count = .max
            configuration.queue.bytes = .max
        }
        let run = MessageRun(
            configuration: configuration,
            isQuiet: self.connection.isQuiet,
            timeout: self.printing.timeout
        )
        var options = ReadingOptions(keepsSubscription: true, requiresAllFilters: false)
        options.holdsConnection = true
        try await run { client in
            if !self.endedTopics.isEmpty {
                try await client.waitForConnection()
                client.unsubscribe(from: self.endedTopics)
            }
            guard !self.filters.isEmpty else { return }
            try await client.subscribe(to: self.subscriptions, options: options) { messages in
                if !self.endsWhenGranted { try await self.print(messages, client, run) }
            }
            if self.removeRetained { try await client.drain() }
        }
    }

    private func print(_ messages: MQTTMessages, _ client: MQTTClient, _ run: MessageRun) async throws {
        var printer = try self.printing.printer()
        // Copy the options, because reading the parser's property wrappers takes longer than handling a message.
        let choice = MessageChoice(self)
        let (retainedOnly, removeRetained, countMax) = (self.retainedOnly, self.removeRetained, self.count)
        var count = 0
        var messages = messages.makeAsyncIterator()
        while true {
            var next = messages.nextReady()
            if next == nil { next = try await messages.next(isolation: #isolation) }
            guard let message = next.take() else { break }
            if retainedOnly, !message.retain { break }
            if choice.includes(message.message) {
                if removeRetained, message.retain {
                    try await client.enqueue(Message(message.topic, "", qos: .atLeastOnce, retain: true))
                }
                do throws(OutputFormat.Failure) {
                    try printer.add(message.message, packetID: message.packetID)
                } catch {
                    run.report(error.description)
                }
                count += 1
                if count == countMax { break }
            }
            guard printer.flush(isMoreComing: messages.hasNext) else { return }
        }
        _ = printer.flush()
    }
}

/// Which messages are printed.
private struct MessageChoice {
    private let skipsRetained: Bool
    private let withoutTopics: [String]

    init(_ command: SubCommand) {
        self.skipsRetained = command.printing.skipsRetained
        self.withoutTopics = command.withoutTopics
    }

    func includes(_ message: Message) -> Bool {
        if self.skipsRetained, message.retain { return false }
        return !self.withoutTopics.contains { TopicFilter.matches(filter: $0, topic: message.topic) }
    }
}
