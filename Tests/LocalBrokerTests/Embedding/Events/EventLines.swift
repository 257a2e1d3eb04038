import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

/// Reads events as an application does.
final class EventLines: Sendable {
    private let read = Mutex<(events: [BrokerEvent], hasEnded: Bool)>(([], false))

    init(_ events: BrokerEvents) {
        Task {
            for await event in events { self.read.withLock { $0.events.append(event) } }
            self.read.withLock { $0.hasEnded = true }
        }
    }

    var events: [BrokerEvent] { self.read.withLock { $0.events } }
    var lines: [String] { self.events.map(\.description) }
    var hasEnded: Bool { self.read.withLock { $0.hasEnded } }

    /// Waits for as many events as there are lines, and expects exactly these.
    func expect(_ lines: String..., sourceLocation: SourceLocation = #_sourceLocation) async throws {
        _ = try await eventually { self.events.count >= lines.count }
        #expect(self.lines == lines, sourceLocation: sourceLocation)
    }
}
