import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinBridgeCore
@testable import DunlinClient

struct RetryScheduleTests {
    private final class Driver {
        var schedule: RetrySchedule
        var generator = SplitMix64(seed: 1)
        var attempt: RemoteAttempt { self.schedule.attempt }

        init(_ addresses: [String] = ["mqtt://a"], _ change: (inout BridgeConfiguration) -> Void = { _ in }) throws {
            var configuration = BridgeConfiguration(name: "hq", to: addresses, clientID: "g", outgoing: ["a/#"])
            configuration.usesCompression = false
            change(&configuration)
            self.schedule = RetrySchedule(try BridgePlan(configuration))
        }

        @discardableResult
        func fail(_ failure: AttemptFailure = .transport("refused", .socket), at time: UInt64 = 0) -> RetrySchedule.Step
        {
            self.schedule.onFailed(failure, startedAt: .uptimeNanoseconds(time), using: &self.generator)
        }

        @discardableResult
        func refuse(_ reason: ReasonCode, reference: String? = nil) -> RetrySchedule.Step {
            var response = ConnAck(sessionPresent: false, reason: reason)
            response.properties.serverReference = reference
            return self.fail(.refused(response))
        }

        @discardableResult
        func end(
            seconds: Int64 = 1,
            _ disconnect: Disconnect? = nil,
            progress: Bool = false,
            suspect: Bool = false,
            compressed: Bool? = nil,
            peers: PeerActivity = PeerActivity()
        ) -> RetrySchedule.Step {
            var outcome = RetrySchedule.Outcome(duration: .seconds(seconds))
            outcome.disconnect = disconnect
            outcome.isClosedByRemote = disconnect == nil
            outcome.hasProgress = progress
            outcome.suspectsMessage = suspect
            outcome.isCompressionConfirmed = compressed
            self.schedule.onAccepted()
            return self.schedule.onEnded(outcome, peers: peers, using: &self.generator)
        }
    }

    private let partition = PeerActivity(hasPeers: true, isPeerUnreachable: true)
    private let takeover = Disconnect(reason: .sessionTakenOver)

    @Test("a bridge tries its addresses in order, and doubles the pause between rounds up to a minute")
    func addressesAreTriedInOrderAndPausesDouble() throws {
        let driver = try Driver(["mqtt://a", "mqtt://b"])
        for seconds: Int64 in [1, 2, 4, 8, 16, 32, 60, 60] {
            #expect(driver.attempt.server.host == "a")
            #expect(driver.fail() == .nextAddress)
            #expect(driver.attempt.server.host == "b")
            #expect(driver.refuse(.serverBusy).isPause(upTo: seconds))
        }
        #expect(driver.end(seconds: 10).isPause(upTo: 1))
    }

    @Test("while a bridge's login is refused, its pause grows to 16 minutes, and shrinks when the refusals end")
    func refusalsLengthenThePause() throws {
        let driver = try Driver()
        for seconds: Int64 in [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 960, 960] {
            #expect(driver.refuse(.badUserNameOrPassword).isPause(upTo: seconds))
        }
        #expect(driver.fail().isPause(upTo: 60))
    }

    @Test("a refused offer of compression falls back to MQTT 5, for one connection", arguments: [true, false])
    func theOfferIsOmittedFirst(closes: Bool) throws {
        let driver = try Driver { $0.usesCompression = true }
        for _ in 0..<2 {
            #expect(driver.attempt.dialect == .init(version: .v5, offersCompression: true))
            #expect((closes ? driver.fail(.closed) : driver.refuse(.implementationSpecificError)) == .fallBack)
            #expect(driver.attempt.dialect == .init(version: .v5))
            driver.end(seconds: 60)
        }
        #expect(driver.refuse(.unsupportedProtocolVersion) == .fallBack && driver.attempt.dialect.version == .v311)
    }

    @Test("a bridge gives up compression after two unanswered streams, or ten once it has worked, and tries it again")
    func unansweredStreamsSuspendCompression() throws {
        let driver = try Driver { $0.usesCompression = true }
        for allowed in [2, 10] {
            for _ in 0..<allowed {
                #expect(driver.attempt.dialect.offersCompression)
                driver.end(compressed: false)
            }
            #expect(driver.attempt.dialect == .init(version: .v5))
            driver.end(seconds: 60)
            #expect(driver.attempt.dialect.offersCompression)
            driver.end(seconds: 60, compressed: true)
        }
    }

    @Test("a bridge that cannot connect tries MQTT 5, then MQTT 3.1.1 with the bridge flag, then plain MQTT 3.1.1")
    func eachRoundFallsBackFromMQTT5() throws {
        let driver = try Driver()
        for seconds: Int64 in [1, 2] {
            #expect(driver.attempt.dialect == .init(version: .v5))
            #expect(driver.refuse(.unsupportedProtocolVersion) == .fallBack)
            #expect(driver.attempt.dialect == .init(version: .v311, isBridge: true))
            #expect(driver.fail(.closed) == .fallBack)
            #expect(driver.attempt.dialect == .init(version: .v311))
            #expect(driver.fail(.closed).isPause(upTo: seconds))
        }
    }

    @Test("a bridge does not fall back to an older MQTT version if the version is fixed or the attempt timed out")
    func aFixedVersionAndATimeoutCauseNoFallback() throws {
        let fixed = try Driver { $0.version = .v5 }
        #expect(fixed.fail(.closed).isPause(upTo: 1))
        #expect(try Driver().fail(.timedOut).isPause(upTo: 1))
    }

    @Test("once an MQTT version has worked, a bridge falls back to an older one only after many failed attempts")
    func aVersionThatHasWorkedIsGivenUpOnlyAfterManyRounds() throws {
        let driver = try Driver()
        driver.end()
        for _ in 1...21 {
            driver.fail(.closed)
            #expect(driver.attempt.dialect.version == .v5)
        }
        driver.fail(.closed)
        #expect(driver.attempt.dialect.version == .v311)
    }

    @Test("a bridge retries with an unretained QoS 0 will if the remote broker supports neither retain nor QoS 1")
    func theWillIsWeakenedOnRequest() throws {
        let driver = try Driver { $0.stateTopic = "state" }
        #expect(driver.refuse(.retainNotSupported) == .fallBack)
        #expect(driver.refuse(.qosNotSupported) == .fallBack)
        #expect(!driver.attempt.retainsState && driver.attempt.stateQoS == .atMostOnce)
        #expect(driver.refuse(.qosNotSupported).isPause(upTo: 1))
    }

    @Test("if a bridge's CONNECT with a will on its health topic is refused, only the next CONNECT omits the will")
    func aRefusedHealthWillIsOmittedForOneConnection() throws {
        let driver = try Driver { $0.healthTopic = "health" }
        #expect(driver.attempt.hasHealthWill)
        #expect(driver.refuse(.notAuthorized) == .fallBack && !driver.attempt.hasHealthWill)
        driver.end()
        #expect(driver.attempt.hasHealthWill)
    }

    @Test("a bridge follows at most five redirections, and checks certificates against the original host name")
    func redirectionsAreLimitedAndKeepTheCertificateName() throws {
        let driver = try Driver(["mqtts://a"])
        for index in 1...5 {
            #expect(driver.refuse(.serverMoved, reference: "b\(index):99") == .fallBack)
            #expect(driver.attempt.displayAddress == "mqtts://b\(index):99")
            #expect(driver.attempt.server.certificateName == "a")
        }
        #expect(driver.refuse(.serverMoved, reference: "c").isPause(upTo: 1))
        var disconnect = Disconnect(reason: .useAnotherServer)
        disconnect.properties.serverReference = "d"
        driver.end(disconnect)
        #expect(driver.attempt.server.host == "d")
        driver.fail()
        #expect(driver.attempt.server.host == "a")
    }

    @Test("a bridge considers its network to be failing only while none of its addresses responds")
    func theNetworkFailsOnlyIfNoAddressResponds() throws {
        let driver = try Driver(["mqtt://a", "mqtt://b"])
        for time: UInt64 in 5...8 { driver.fail(at: time) }
        #expect(driver.schedule.networkFailingSince == .uptimeNanoseconds(5))
        driver.refuse(.badUserNameOrPassword)
        driver.fail()
        #expect(driver.schedule.networkFailingSince == nil)
    }

    @Test("a session takeover delays a bridge's reconnect, unless it is the first takeover and all peers are reachable")
    func aTakeoverCausesALongPauseExceptOnceInAnIntactCluster() throws {
        #expect(try Driver().end(self.takeover).isLong)
        #expect(try Driver().end(self.takeover, peers: self.partition).isLong)
        let driver = try Driver()
        #expect(driver.end(self.takeover, peers: PeerActivity(hasPeers: true)).isPause(upTo: 1))
        #expect(driver.end(self.takeover, peers: PeerActivity(hasPeers: true)).isLong)
    }

    @Test("repeated short connections cause a long reconnect delay for a bridge only during a network partition")
    func shortConnectionsCauseALongPauseOnlyDuringAPartition() throws {
        let single = try Driver()
        for _ in 1...20 { #expect(single.end(progress: true).isPause(upTo: 1)) }
        let driver = try Driver()
        for count in 1...3 { #expect(driver.end(peers: self.partition).isLong == (count == 3)) }
    }

    @Test(
        "in a partition, a bridge's reconnect delay stays short until the tenth disconnect that is blamed on a message"
    )
    func theSearchForAMessageIsFastButLimited() throws {
        let driver = try Driver()
        for _ in 1...9 { #expect(driver.end(suspect: true, peers: self.partition).isPause(upTo: 1)) }
        #expect(driver.end(suspect: true, peers: self.partition).isLong)
    }

    @Test("a bridge moves on to its next address after three connections in a row end without progress")
    func anAddressThatNeverServesIsSkipped() throws {
        let driver = try Driver(["mqtt://a", "mqtt://b"])
        for seconds: Int64 in [1, 2, 4] {
            #expect(driver.attempt.server.host == "a")
            #expect(driver.end().isPause(upTo: seconds))
        }
        #expect(driver.attempt.server.host == "b")
    }

    @Test("a bridge's displayed address omits a token in the URL's query")
    func theDisplayedAddressHasNoToken() throws {
        #expect(try Driver(["wss://a/mqtt?token=secret"]).attempt.displayAddress == "wss://a:443/mqtt")
    }
}

extension RetrySchedule.Step {
    fileprivate func isPause(upTo seconds: Int64) -> Bool {
        guard case .pause(let pause) = self else { return false }
        return pause >= .milliseconds(seconds * 500) && pause <= .seconds(seconds)
    }

    fileprivate var isLong: Bool {
        guard case .yield(let pause) = self else { return false }
        return pause >= .seconds(60) && pause <= .seconds(300)
    }
}
