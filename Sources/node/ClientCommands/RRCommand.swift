import ArgumentParser
import DunlinClient
import Protocol
import Support

/// `node rr`: sends a request and prints the response, with the flags of `mosquitto_rr`.
struct RRCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "rr",
        abstract: "Publish a request and print the response, like mosquitto_rr.",
        usage:
            "\(ProgramName.current) rr [-h <host>] -t <topic> -e <topic> (-m <text> | -f <file> | -s | -n) [options]",
        helpNames: .customLong("help")
    )

    @Option(
        name: [.customShort("t"), .customLong("topic")],
        parsing: .unconditional,
        help: "Topic to publish the request to."
    )
    var topic: String?

    @Option(
        name: .customShort("e"),
        parsing: .unconditional,
        help: ArgumentHelp("Topic on which to wait for the response.", valueName: "topic")
    )
    var responseTopic: String

    @OptionGroup(title: "Payload") var payload: PayloadArguments
    @OptionGroup(title: "Output") var printing: PrintingArguments
    @OptionGroup(title: "Connection") var connection: ConnectionArguments

    func validate() throws {
        guard let topic = self.topic ?? self.connection.topic, self.payload.count > 0 else {
            throw ValidationError("a topic (-t) and a message (-m, -f, -s or -n) are required")
        }
        for topic in [topic, self.responseTopic] where !TopicName.isValid(topic) {
            throw ValidationError(
                "'\(topic.escaped)' is not a valid topic name: it must not be empty or contain + or #"
            )
        }
        guard self.payload.count == 1 else {
            throw ValidationError("only one of -m, -f, -s and -n can be used at a time")
        }
    }

    func run() async throws {
        let configuration = try self.connection.configuration(standard: .v5)
        let qos = self.connection.qos.qos
        var request = Message(self.topic ?? self.connection.topic ?? "", try self.payload.read(), qos: qos)
        request.properties = try PropertyArguments(self.connection.properties).publish
        request.properties.responseTopic = self.responseTopic
        var printer = try self.printing.printer()
        let run = MessageRun(
            configuration: configuration,
            isQuiet: self.connection.isQuiet,
            timeout: self.printing.timeout
        )
        let responses = Subscription(filter: self.responseTopic, maximumQoS: qos)
        try await run { client in
            try await client.subscribe(to: responses, options: ReadingOptions(keepsSubscription: true)) { responses in
                try await client.publish(request)
                for try await response in responses where !(response.retain && self.printing.skipsRetained) {
                    do throws(OutputFormat.Failure) {
                        try printer.add(response.message, packetID: response.packetID)
                    } catch {
                        run.report(error.description)
                    }
                    _ = printer.flush()
                    return
                }
            }
        }
    }
}
