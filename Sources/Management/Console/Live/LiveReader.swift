import DunlinControl

/// A page of one node's events, log lines or traced packets.
protocol LiveEventPage: Sendable {
    associatedtype Item: Encodable & Sendable

    /// The oldest first.
    var items: [Item] { get }
    var next: UInt64 { get }

    /// The item's time, as text that sorts chronologically.
    static func time(of item: Item) -> String
}

extension EventsRequest.Response: LiveEventPage {
    static func time(of item: EventsRequest.Item) -> String { item.time }
}

extension TraceRequest.Response: LiveEventPage {
    static func time(of item: TraceRequest.Item) -> String { item.time }
}

extension LogRequest.Response: LiveEventPage {
    /// Each line begins with its time.
    static func time(of item: LogRequest.Item) -> String { String(item.line.prefix { $0 != " " }) }
}

/// Reads the events, logs or traces of several nodes, either once or as a stream.
struct LiveReader<Request: ControlRequest>: Sendable where Request.Response: LiveEventPage {
    typealias Item = NodeItem<Request.Response.Item>

    struct Part: Sendable {
        /// Sorted by time.
        var items: [Item] = []
        var cursor: LiveCursor
        var missing: [UnavailableNode] = []
    }

    /// The polling interval of a stream. After `emptyPollsMax` empty polls, the client is sent a keep-alive comment.
    private static var pause: Duration { .milliseconds(500) }
    private static var emptyPollsMax: Int { 30 }

    var names: [String]
    /// - Parameter after: the `next` value of the node's previous response.
    let request: @Sendable (_ after: UInt64?) -> Request
    let send: @Sendable (Request, String) async throws(ConsoleProblem) -> Request.Response

    func part(after cursor: LiveCursor) async throws(ConsoleProblem) -> Part {
        let results = await withTaskGroup(of: (String, Result<Request.Response, ConsoleProblem>).self) { group in
            for name in self.names {
                group.addTask {
                    do throws(ConsoleProblem) {
                        return (name, .success(try await self.send(self.request(cursor[name]), name)))
                    } catch {
                        return (name, .failure(error))
                    }
                }
            }
            return await group.reduce(into: []) { $0.append($1) }
        }
        var part = Part(cursor: cursor)
        var found: [(time: String, item: Item)] = []
        for (name, response) in results.sorted(by: { $0.0 < $1.0 }) {
            switch response {
            case .success(let response):
                part.cursor[name] = response.next
                found += response.items.map { (Request.Response.time(of: $0), Item(node: name, body: $0)) }
            case .failure(let problem):
                // If only one node was asked, its failure fails the request.
                guard self.names.count > 1 else { throw problem }
                part.missing.append(problem.missing ?? UnavailableNode(name: name, reason: .failed))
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
            var emptyPolls = 0
            while !Task.isCancelled {
                reader.names = await currentNames()
                emptyPolls += 1
                // A node that fails now may respond to the next poll.
                if let part = try? await reader.part(after: cursor) {
                    cursor = part.cursor
                    if !part.items.isEmpty {
                        emptyPolls = 0
                        guard await write(Self.text(part)) else { return }
                    }
                }
                if emptyPolls >= Self.emptyPollsMax {
                    emptyPolls = 0
                    // An event-stream comment keeps the connection alive, and reveals whether the client is still
                    // there.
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
