import LocalBroker

/// A broker whose users are in a database. Try it in the folder `Examples`:
///
///     swift run Accounts add press-4 secret
///     swift run Accounts
///     mosquitto_pub -u press-4 -P secret -t plant/press-4/state -m on
///
/// Users may be added while it runs.
@main
struct Program {
    static func main() async throws {
        let accounts = try AccountDatabase(path: "accounts.db")
        let arguments = CommandLine.arguments
        if arguments.count == 4, arguments[1] == "add" {
            // The user may publish below its own name and subscribe to the whole plant. The broker replaces %u with the
            // user name.
            let grant = TopicGrant(publish: ["plant/%u/#"], subscribe: ["plant/#"])
            try await accounts.add(arguments[2], password: arguments[3], grant)
            return
        }
        var configuration = BrokerConfiguration()
        configuration.listeners = [.init(host: "127.0.0.1", port: 1883)]
        configuration.access.authenticator = AccountAuthenticator(accounts: accounts)
        let broker = try await Broker.start(configuration: configuration)
        print("clients can connect to 127.0.0.1:1883")
        try await broker.run()
    }
}
