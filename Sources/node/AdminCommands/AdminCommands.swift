package import ArgumentParser

/// The subcommands that need none of a node's settings, in the order of the help.
package enum AdminCommands {
    package static var operations: [any ParsableCommand.Type] {
        [
            MembersCommand.self, StatusCommand.self, ClientsCommand.self, TopCommand.self, TraceCommand.self,
            QueueCommand.self, SessionCommand.self, RetainedCommand.self, BridgesCommand.self, DeadLettersCommand.self,
            CheckCommand.self,
            DismissCommand.self, ReloadCommand.self, DrainCommand.self, SwitchoverCommand.self, WakeCommand.self,
            ForgetCommand.self, ImportCommand.self,
        ]
    }

    package static var access: [any ParsableCommand.Type] {
        [
            UserCommand.self, RoleCommand.self, BanCommand.self, PasswdCommand.self, KeyCommand.self, TokenCommand.self,
            ConsoleCommand.self,
        ]
    }
}
