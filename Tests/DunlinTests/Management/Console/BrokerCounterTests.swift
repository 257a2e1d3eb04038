import Foundation
import Testing

@testable import DunlinConsole
@testable import DunlinControl
@testable import LocalBroker

@Suite("Broker counters")
struct BrokerCounterTests {
    /// A value that occurs nowhere else in a status or in the metrics.
    private static let marker: UInt64 = 987_654_321

    /// A status in which only this counter is above 0.
    private static func section(marking counter: BrokerCounter) -> BrokerSection {
        var status = BrokerStatus()
        status.statistics[keyPath: counter.keyPath] = Self.marker
        return BrokerSection(status)
    }

    private static func json(_ section: BrokerSection) throws -> String {
        String(decoding: try JSONEncoder().encode(section), as: UTF8.self)
    }

    private static func metrics(_ section: BrokerSection) -> String {
        let node = NodeSection(name: "n1", release: "1", uptimeSeconds: 1, bootEpoch: 1, listeners: [:])
        return NodeMetrics(
            status: StatusRequest.Response(node: node, broker: section),
            process: ProcessMetrics(startSeconds: 0, cpuSeconds: 0),
            isReady: true,
            loopDelaySeconds: 0,
            certificateExpiry: [:],
            responses: [:],
            alerts: []
        ).text
    }

    private static func markers(in text: String) -> Int {
        text.components(separatedBy: "\(Self.marker)").count - 1
    }

    @Test("summing the statistics of several shards adds every broker counter exactly once")
    func sum() {
        var part = ShardStatistics()
        for counter in BrokerCounter.all { part[keyPath: counter.keyPath] = 3 }
        var sum = ShardStatistics()
        sum += part
        sum += part
        let properties = Mirror(reflecting: sum).children
        #expect(properties.count == BrokerCounter.all.count)
        for property in properties {
            let value = property.value as? UInt64
            #expect(value == 6, "\(property.label ?? "") must be in BrokerCounter.all once")
        }
    }

    @Test("every broker counter appears once in the status JSON and once in the metrics")
    func jsonAndMetrics() throws {
        for counter in BrokerCounter.all {
            let section = Self.section(marking: counter)
            let json = try Self.json(section)
            #expect(Self.markers(in: json) == 1, "\(counter.keyPath)")
            #expect(Self.markers(in: Self.metrics(section)) == 1, "\(counter.keyPath)")
        }
    }

    @Test("every broker counter that is assigned to a row of the status text appears there with its name and value")
    func text() {
        for counter in BrokerCounter.all {
            guard let place = counter.place else { continue }
            let words = place.name.split(separator: "-").joined(separator: " ")
            let text = Self.section(marking: counter).text
            #expect(text.contains("  \(words) \(Self.marker)\n"), "\(place.name)")
        }
    }

    @Test("event counters appear in the status JSON, text and metrics, and are omitted if there are none")
    func events() throws {
        var section = BrokerSection(BrokerStatus())
        #expect(section.events?.isEmpty != true)
        section.events = nil
        let without = [try Self.json(section), section.text, Self.metrics(section)].joined()
        #expect(!without.contains("events"))
        section.events = ["door_opened": 7]
        let json = try Self.json(section)
        #expect(json.contains(#""events":{"door_opened":7}"#))
        #expect(section.text.contains("  events         door opened 7\n"))
        #expect(Self.metrics(section).contains("dunlin_events_total{event=\"door_opened\"} 7\n"))
    }
}
