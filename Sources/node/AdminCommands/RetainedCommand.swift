import ArgumentParser
import Dunlin
import DunlinControl
import NIOCore
import Protocol
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node retained`: the cluster's retained messages.
struct RetainedCommand: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "retained",
        abstract: "List, export, import or delete retained messages.",
        subcommands: [List.self, Export.self, Import.self, Delete.self]
    )

    private static let filterHelp = ArgumentHelp("A topic filter, such as 'plant/#'.", valueName: "filter")

    private static func forEachPage(
        _ action: RetainedRequest.Action,
        _ filter: String,
        _ options: NodeCommandOptions,
        _ body: (RetainedRequest.Response) throws -> Void
    ) throws {
        var request = RetainedRequest(filter: filter, action: action)
        repeat {
            let response: RetainedRequest.Response = try options.send(request, within: .seconds(60))
            try body(response)
            request.after = response.next
        } while request.after != nil
    }

    struct List: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "list",
            abstract: "List retained messages without their payloads."
        )

        @Argument(help: RetainedCommand.filterHelp)
        var filter: String = "#"

        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            var items: [RetainedRequest.Summary] = []
            try RetainedCommand.forEachPage(.list, self.filter, self.options) { items += $0.summaries }
            let rows: [[String]] = items.map { [$0.published, "\($0.qos)", "\($0.bytes)", $0.topic.escaped] }
            try self.options.show(
                ["items": items],
                text: items.isEmpty
                    ? "No retained messages.\n" : TextTable.render([["published", "qos", "bytes", "topic"]] + rows)
            )
        }
    }

    struct Export: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "export",
            abstract: "Print retained messages as JSON Lines, with their payloads and properties."
        )

        @Argument(help: RetainedCommand.filterHelp)
        var filter: String = "#"

        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            let encoder = JSONEncoder()
            encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
            try RetainedCommand.forEachPage(.export, self.filter, self.options) { page in
                let lines: [String] = try page.records.map {
                    String(decoding: try encoder.encode($0), as: UTF8.self).escapedJSON + "\n"
                }
                try Self.print(Array(lines.joined().utf8)[...])
            }
        }

        /// Unlike `Output`, fails if the disk is full, so that a script does not trust an incomplete export.
        private static func print(_ bytes: ArraySlice<UInt8>) throws {
            var rest: ArraySlice<UInt8> = bytes
            while !rest.isEmpty {
                // The pointer does not leave the closure.
                let count: Int = rest.withUnsafeBytes { write(STDOUT_FILENO, $0.baseAddress, $0.count) }
                guard count > 0 else {
                    try NodeCommandOptions.fail("the export is incomplete: \(String(cString: strerror(errno)))")
                }
                rest = rest.dropFirst(count)
            }
        }
    }

    struct Import: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "import",
            abstract: "Publish the retained messages of an export, for the topics that have none."
        )

        @Argument(help: "The exported file, or - for standard input.")
        var file: String = "-"

        @Option(help: ArgumentHelp("Import only the topics that match this filter.", valueName: "filter"))
        var topic: String?

        @OptionGroup var upload: ImportOptions

        func validate() throws {
            guard TopicFilter.isValid(self.topic ?? "#", shared: false) else {
                throw ValidationError("'--topic' must be a topic filter such as plant/#")
            }
        }

        func run() throws {
            var expired: Int = 0
            let items: [RetainedItem] = try ImportOptions.read(self.file) { try self.parse($0, expired: &expired) }
            var upload = ImportUpload(self.upload, total: items.count)
            for item in items { try upload.add(count: 1) { try ImportBatch.append(item, to: &$0) } }
            try upload.finish(
                notes: expired == 0 ? [] : ["Skipped \(counted(expired, "expired message"))."],
                hasSessions: false
            )
        }

        /// Validates every line first, so that a corrupt file changes nothing.
        private func parse(_ bytes: [UInt8], expired: inout Int) throws -> [RetainedItem] {
            let now: UInt64 = TimeText.now
            var items: [RetainedItem] = []
            var topics: Set<[UInt8]> = []
            var scratch = ByteBuffer()
            for (index, line) in bytes.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
                .enumerated()
            where line.contains(where: { $0 > UInt8(ascii: " ") }) {
                do {
                    let record = try RetainedRecord(line: line)
                    let item: RetainedItem? = try record.item(now: now)
                    guard topics.insert(Array(record.topic.utf8)).inserted else {
                        throw ControlFailure("the topic occurs twice")
                    }
                    guard self.topic.map({ TopicFilter.matches(filter: $0, topic: record.topic) }) != false else {
                        continue
                    }
                    guard let item else {
                        expired += 1
                        continue
                    }
                    scratch.clear()
                    try ImportBatch.append(item, to: &scratch)
                    _ = try ImportBatch(decoding: scratch)
                    items.append(item)
                } catch {
                    throw ControlFailure("line \(index + 1): \((error as? ProtocolError)?.message ?? "\(error)")")
                }
            }
            return items
        }
    }

    struct Delete: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "delete",
            abstract: "Delete retained messages on all nodes. Subscribers receive an empty message for each."
        )

        @Argument(help: RetainedCommand.filterHelp)
        var filter: String

        @OptionGroup var options: NodeCommandOptions
        @OptionGroup var confirmation: Confirmation

        func run() throws {
            var count: Int = 0
            if !self.confirmation.yes {
                try RetainedCommand.forEachPage(.list, self.filter, self.options) { count += $0.summaries.count }
                if count > 0 { try self.confirmation.require("Delete \(counted(count, "retained message"))?") }
            }
            var deleted: Int = 0
            if self.confirmation.yes || count > 0 {
                try RetainedCommand.forEachPage(.delete, self.filter, self.options) { deleted += $0.deleted }
            }
            try self.options.show(["deleted": deleted], text: "Deleted \(counted(deleted, "retained message")).\n")
        }
    }
}
