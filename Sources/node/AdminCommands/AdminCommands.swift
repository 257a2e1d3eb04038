package import ArgumentParser

/// The subcommands that need none of a node's settings, in the order of the help.
package enum AdminCommands {
    package static var monitoring: [any ParsableCommand.Type] {
        [
            StatusCommand.self, MembersCommand.self, CheckCommand.self, ClientsCommand.self, TopCommand.self,
            TraceCommand.self, BridgesCommand.self, StationsCommand.self, ConsoleCommand.self, DismissCommand.self,
        ]
    }

    package static var messages: [any ParsableCommand.Type] {
        [QueueCommand.self, SessionCommand.self, RetainedCommand.self, DeadLettersCommand.self, ImportCommand.self]
    }

    package static var access: [any ParsableCommand.Type] {
        [UserCommand.self, RoleCommand.self, BanCommand.self, PasswdCommand.self, KeyCommand.self, TokenCommand.self]
    }

    package static var maintenance: [any ParsableCommand.Type] {
        [ReloadCommand.self, DrainCommand.self, SwitchoverCommand.self, WakeCommand.self, ForgetCommand.self]
    }
}
