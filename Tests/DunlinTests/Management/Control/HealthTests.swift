import NIOCore
import Testing

@testable import Dunlin
@testable import DunlinControl

@Suite(.timeLimit(.minutes(5)))
struct HealthTests {
    private static func at(_ seconds: Int) -> NIODeadline { .uptimeNanoseconds(0) + .seconds(Int64(seconds)) }

    private static func alert(_ kind: Alert.Kind, subject: String = "") -> Alert {
        Alert(kind, .warning, node: "n2", subject: subject, "Trouble.", advice: "Act.")
    }

    @Test("a condition that lasts less than ten seconds raises no alert")
    func aBriefConditionRaisesNoAlert() {
        var tracker = AlertTracker(starts: [:], now: Self.at(0))
        let began = [(0, true), (9, true), (10, false), (11, true), (21, true)].flatMap { seconds, isSeen in
            tracker.onSurvey(isSeen ? [Self.alert(.noReplica)] : [], date: "\(seconds)", now: Self.at(seconds)).began
        }
        #expect(began.map(\.since) == ["11"])
    }

    @Test(
        "an alert whose condition keeps flapping stays raised after a few cycles, and ends when the flapping stops",
        arguments: [10, 100, 1_000]
    )
    func aFlappingAlertBecomesALastingOne(period: Int) {
        var tracker = AlertTracker(starts: [:], now: Self.at(0))
        var began = 0
        for seconds in stride(from: 0, to: 20_000, by: 10) {
            let alerts = (seconds / period).isMultiple(of: 2) ? [Self.alert(.diskPressure)] : []
            began += tracker.onSurvey(alerts, date: "", now: Self.at(seconds)).began.count
        }
        #expect((3...6).contains(began))
        #expect(tracker.onSurvey([], date: "", now: Self.at(23_600)).ended.count == 1)
    }

    @Test("an alert keeps its start time across a restart")
    func aStartSurvivesARestart() {
        var first = AlertTracker(starts: [:], now: Self.at(0))
        _ = first.onSurvey([.dead("n2")], date: "Friday", now: Self.at(0))
        var second = AlertTracker(starts: first.starts, now: Self.at(0))
        #expect(second.onSurvey([.dead("n2")], date: "Monday", now: Self.at(5)).began.map(\.since) == ["Friday"])
    }

    @Test(
        "a node's health report is sent hourly if it is unchanged, and at a limited rate if it keeps changing",
        arguments: [(false, 24), (true, 317)]
    )
    func messagesInADay(isChanging: Bool, expected: Int) {
        var schedule = HealthSchedule()
        let sent = stride(from: 0, to: 86_400, by: 10).count {
            schedule.shouldSend(isChanging ? ["\($0)"] : [], now: Self.at($0))
        }
        #expect(sent == expected)
    }

    @Test("a health report that is truncated because of many alerts of one kind still includes other kinds")
    func manyAlertsOfOneKindHideNoOther() throws {
        let alerts = (0..<30).map { Self.alert(.queueFilling, subject: "c\($0)") } + [Self.alert(.clockSkew)]
        let health = ClusterHealth(node: "n1", time: "", members: [], alerts: alerts)
        #expect(health.alerts.last?.kind == "clock_skew" && health.omitted == 11)
        #expect(
            String(decoding: try health.payloads().last ?? [], as: UTF8.self).contains(
                #""omitted":31,"status":"warning""#
            )
        )
    }

    @Test("an embedding application receives a health report when an alert is raised and when the alert is dismissed")
    func anApplicationFollowsTheHealth() async throws {
        let node = try await ClusterNode.start(.test("n1"))
        var reports = await node.health().makeAsyncIterator()
        #expect(await reports.next()?.members.map(\.name) == ["n1"])
        node.alertMonitor.losses.onCounters(links: 3, bridges: [])
        await node.healthService.requestSurvey()
        let alert = try #require(await reports.next()?.alerts.first)
        #expect(alert.kind == "link_dropped")
        try await node.dismiss(alert)
        #expect(await reports.next()?.status == "ok")
        await node.stop()
        #expect(await reports.next() == nil)
    }
}
