import NIOCore
import Testing

@testable import DunlinControl

struct StationTests {
    private static let minute: UInt64 = 60_000
    private static let now: UInt64 = 1_000_000 * minute

    private static func health(_ status: String, node: String = "gw1", message: String = "x") -> String {
        """
        {"status":"\(status)","node":"\(node)","members":[{"name":"gw1","version":"0.8.0"}],\
        "alerts":[{"kind":"k","severity":"critical","message":"\(message)"}],"bridges":[{"queued_messages":1},\
        {"health_topic":"ps/health","queued_messages":7,"bytes_per_month":-1}]}
        """
    }

    /// The ages are in minutes.
    private static func station(_ health: (text: String, age: UInt64)?, _ session: (Bool, age: UInt64)?) -> Station {
        Station(
            name: "ps",
            healthTopic: "ps/health",
            health: health.map {
                (StationReport(ByteBuffer(string: $0), topic: "ps/health"), Self.now - $1 * Self.minute)
            },
            presence: session.map { Station.Presence(node: "hq", isConnected: $0, since: Self.now - $1 * Self.minute) },
            now: Self.now
        )
    }

    @Test("a station's health message counts only while it is connected")
    func states() {
        let (ok, will) = (Self.health("ok"), Self.health("critical", node: ""))
        #expect(Self.station((ok, 50), (true, 9000)).state == .ok)
        #expect(Self.station((Self.health("critical"), 1), (true, 5)).state == .critical)
        #expect(Self.station((ok, 50), (false, 9)).state == .offline)
        #expect(Self.station((ok, 50), (false, 10)).state == .silent)
        #expect(Self.station((will, 10), (false, 1)).state == .silent)
        #expect(Self.station((will, 9000), nil).state == .silent)
        #expect(Self.station((will, 1), (true, 0)).state == .unknown)
        #expect(Self.station((ok, 200), (true, 9000)).state == .unknown)
        #expect(Self.station((ok, 59), nil).state == .offline)
        #expect(Self.station((ok, 70), nil).state == .silent)
        #expect(Self.station(nil, nil).state == .unseen)
    }

    @Test("a station's message is bounded, and one that is not a health message is ignored")
    func untrustedText() {
        let long = Self.station((Self.health("warning", message: String(repeating: "x", count: 9000)), 0), (true, 0))
        #expect(long.alerts.map(\.message.count) == [200] && long.release == "0.8.0")
        #expect(long.queuedMessages == 7 && long.bytesPerMonth == 0)
        let huge = Self.health("ok", message: String(repeating: "x", count: 70_000))
        for text in [huge, "ok", Self.health("silent"), String(repeating: "[", count: 60_000)] {
            #expect(Self.station((text, 0), (true, 0)).state == .unknown)
        }
    }

    @Test("one alert names a few of the silent and critical stations")
    func alert() {
        var items = [Station](repeating: Self.station(nil, (false, 20)), count: 12)
        #expect(StationsRequest.Response(node: "", items: items, nodes: []).alert(includesSilent: false) == nil)
        items.append(Self.station((Self.health("critical"), 0), (true, 0)))
        let alert = StationsRequest.Response(node: "", items: items, nodes: []).alert(includesSilent: true)
        #expect(alert?.message.hasSuffix("ps, ps and 2 more. Stations that report a critical problem: ps.") == true)
    }
}
