import DunlinControl

/// A page of one node's events, log lines or traced packets.
protocol LiveAnswer: Sendable {
    associatedtype Item: Encodable & Sendable

    /// The oldest first.
    var items: [Item] { get }
    var next: UInt64 { get }

    /// The item's time, as text that sorts chronologically.
    static func time(of item: Item) -> String
}

extension EventsQuestion.Answer: LiveAnswer {
    static func time(of item: EventsQuestion.Item) -> String { item.time }
}

extension TraceQuestion.Answer: LiveAnswer {
    static func time(of item: TraceQuestion.Item) -> String { item.time }
}

extension LogQuestion.Answer: LiveAnswer {
    /// Each line begins with its time.
    static func time(of item: LogQuestion.Item) -> String { String(item.line.prefix { $0 != " " }) }
}

/// Reads the events, logs or traces of several nodes, either once or as a stream.
struct LiveReader<Question: ControlQuestion>: Sendable where Question.Answer: LiveAnswer {
    typealias Item = NodeItem<Question.Answer.Item>

    struct Part: Sendable {
        /// Sorted by time.
        var items: [Item] = []
        var cursor: LiveCursor
        var missing: [NodeNote] = []
    }

    /// The polling interval of a stream. After `pausesOfSilence` empty polls, the client is sent a keep-alive comment.
    private static var pause: Duration { .milliseconds(500) }
    private static var pausesOfSilence: Int { 30 }

    var names: [String]
    /// - Parameter after: the `next` value of the node's previous response.
    let question: @Sendable (_ after: UInt64?) -> Question
    let ask: @Sendable (Question, String) async throws(ConsoleProblem) -> Question.Answer

    func part(after cursor: LiveCursor) async throws(ConsoleProblem) -> Part {
        let asked = await withTaskGroup(of: (String, Result<Question.Answer, ConsoleProblem>).self) { group in
            for name in self.names {
                group.addTask {
                    do throws(ConsoleProblem) {
                        return (name, .success(try await self.ask(self.question(cursor[name]), name)))
                    } catch {
                        return (name, .failure(error))
                    }
                }
            }
            return await group.reduce(into: []) { $0.append($1) }
        }
        var part = Part(cursor: cursor)
        var found: [(time: String, item: Item)] = []
        for (name, answer) in asked.sorted(by: { $0.0 < $1.0 }) {
            switch answer {
            case .success(let answer):
                part.cursor[name] = answer.next
                found += answer.items.map { (Question.Answer.time(of: $0), Item(node: name, body: $0)) }
            case .failure(let problem):
                // If only one node was asked, its failure fails the request.
                guard self.names.count > 1 else { throw problem }
                part.missing.append(problem.missing ?? NodeNote(name: name, answer: .failed))
            }
        }
        // The items of one node keep their order.
        part.items = found.enumerated().sorted { ($0.1.time, $0.0) < ($1.1.time, $1.0) }.map(\.1.item)
        return part
    }

    /// Streams server-sent events, whose IDs let the client resume.
    ///
    /// - Parameter currentNames: the nodes to poll next, which change as nodes join and leave.
    func stream(
        after cursor: LiveCursor,
        currentNames: @escaping @Sendable () async -> [String]
    ) -> ConsoleResponse.Stream {
        { write in
            var reader = self
            var cursor = cursor
            var silence = 0
            while !Task.isCancelled {
                reader.names = await currentNames()
                silence += 1
                // A node that fails now may respond to the next poll.
                if let part = try? await reader.part(after: cursor) {
                    cursor = part.cursor
                    if !part.items.isEmpty {
                        silence = 0
                        guard await write(Self.text(part)) else { return }
                    }
                }
                if silence >= Self.pausesOfSilence {
                    silence = 0
                    // A comment. It also shows whether the client is still there.
                    guard await write(":\n\n") else { return }
                }
                // Nodes do not push their entries, so they are polled. The sleep throws only on cancellation.
                try? await Task.sleep(for: Self.pause)
            }
        }
    }

    private static func text(_ part: Part) -> String {
        let events = part.items.map { "data: \(ConsoleResponse(json: $0).body)\n" }
        // Only the last event carries the ID, because the cursor points past all of them.
        return events.dropLast().joined() + "id: \(part.cursor.text)\n" + (events.last ?? "")
    }
}
