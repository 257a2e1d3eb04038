import ArgumentParser
import DunlinClient
import Protocol
import Support
import Synchronization

/// `node pub`: publishes messages, with the flags of `mosquitto_pub`.
struct PubCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "pub",
        abstract: "Publish messages, like mosquitto_pub.",
        usage: "\(ProgramName.current) pub [-h <host>] -t <topic> (-m <text> | -f <file> | -l | -s | -n) [options]",
        helpNames: .customLong("help")
    )

    @Option(name: [.customShort("t"), .customLong("topic")], parsing: .unconditional, help: "Topic to publish to.")
    var topic: String?

    @OptionGroup(title: "Payload") var payload: PayloadArguments

    @Flag(
        name: [.customShort("l"), .customLong("stdin-line")],
        help: "Send each line of standard input as a separate message."
    )
    var isLines = false

    @Flag(name: [.customShort("r"), .customLong("retain")], help: "Retain the message for future subscribers.")
    var retain = false

    @Option(parsing: .unconditional, help: ArgumentHelp("Number of times to publish the message.", valueName: "count"))
    var `repeat` = 1

    @Option(
        parsing: .unconditional,
        help: ArgumentHelp("Delay between repeated messages, in seconds.", valueName: "seconds")
    )
    var repeatDelay = Seconds(0.0)

    @OptionGroup(title: "Connection") var connection: ConnectionArguments

    func validate() throws {
        guard self.repeat > 0 else { throw ValidationError("--repeat must be at least 1") }
        guard self.repeatDelay.value >= 0, self.repeatDelay.value <= 1e9 else {
            throw ValidationError("--repeat-delay must be between 0 and 1000000000 seconds")
        }
        guard let topic = self.topic ?? self.connection.topic, self.payload.count + (self.isLines ? 1 : 0) > 0 else {
            throw ValidationError("a topic (-t) and a message (-m, -f, -l, -s or -n) are required")
        }
        guard TopicName.isValid(topic) else {
            throw ValidationError(
                "'\(topic.escaped)' is not a valid topic name: it must not be empty or contain + or #"
            )
        }
        guard self.payload.count + (self.isLines ? 1 : 0) == 1 else {
            throw ValidationError("only one of -m, -f, -l, -s and -n can be used at a time")
        }
    }

    func run() async throws {
        let configuration = try self.connection.configuration(standard: .v311)
        var message = Message(
            self.topic ?? self.connection.topic ?? "",
            try self.payload.read(),
            qos: self.connection.qos.qos,
            retain: self.retain
        )
        message.properties = try PropertyArguments(self.connection.properties).publish
        let run = MessageRun(configuration: configuration, isQuiet: self.connection.isQuiet)
        try await run { client in
            do {
                try await self.publish(message, with: client)
            } catch let error as MQTTError where error.code == .ended {
                throw MQTTError(.notConnected, "interrupted before all messages were delivered")
            }
        }
    }

    private func publish(_ message: Message, with client: MQTTClient) async throws {
        try await client.waitForConnection()
        guard !self.isLines else {
            let lines = InputLines(message: message)
            try await client.publish(parts: lines)
            if let error = lines.failure.error.withLock({ $0 }) { throw error }
            return
        }
        for number in 1...self.repeat {
            // At QoS 0, only this form reports that the server's limits exclude the message.
            if number == 1, message.qos == .atMostOnce {
                try await client.publish(contentsOf: [message])
            } else {
                try await client.publish(message)
            }
            // The pause that --repeat-delay asks for.
            if number < self.repeat, self.repeatDelay.value > 0 {
                try await Task.sleep(for: .seconds(self.repeatDelay.value))
            }
        }
    }
}
