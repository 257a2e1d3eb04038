import NIOCore
import Testing

@testable import DunlinClusterCore

@Suite("Batching claims")
struct ClaimBatchTests {
    private let idle = ClaimPacer<Int>.Load(peers: 10, awaited: 1)
    private let busy = ClaimPacer<Int>.Load(peers: 10, awaited: 6)

    private func at(_ milliseconds: Int64) -> NIODeadline { .uptimeNanoseconds(1) + .milliseconds(milliseconds) }

    private func claim(_ number: UInt64, _ clientID: String = "c") -> MigrationMessage.Claim {
        MigrationMessage.Claim(number: number, epoch: 7, discards: true, clientID: clientID, userName: nil)
    }

    @Test("a link recognizes batches of session claims and responses, and does not mistake a single claim for one")
    func kinds() {
        let messages: [MigrationMessage] = [.claims([self.claim(1)]), .noSessions(claims: [1]), .claim(self.claim(1))]
        let areBatches = messages.map { RecordBatch(control: $0.encode()).isClaimBatch }
        #expect(areBatches == [true, true, false])
    }

    @Test("session claims are held for batching while many peers have yet to respond, and for a short time afterwards")
    func burst() {
        var pacer = ClaimPacer<Int>()
        var held = [
            pacer.holds(0, of: "a", load: self.idle, now: self.at(0)),
            pacer.holds(1, of: "b", load: self.busy, now: self.at(0)),
            pacer.holds(2, of: "c", load: self.idle, now: self.at(5)),
        ]
        var due = [pacer.takeDue(load: self.idle, now: self.at(14)), pacer.takeDue(load: self.idle, now: self.at(15))]
        held.append(pacer.holds(3, of: "d", load: self.idle, now: self.at(20)))
        due.append(pacer.takeDue(load: self.idle, now: self.at(30)))
        held.append(pacer.holds(4, of: "e", load: self.idle, now: self.at(31)))
        #expect(held == [false, true, true, true, false])
        #expect(due == [[], [1, 2], [3]])
    }

    @Test("the delay and the size of a batch of session claims are bounded even if no peer responds")
    func bounds() {
        var pacer = ClaimPacer<Int>()
        for number in 0..<512 { _ = pacer.holds(number, of: "\(number)", load: self.busy, now: self.at(0)) }
        #expect(pacer.nextDeadline(load: self.busy, now: self.at(0)) == self.at(0))
        let taken = [pacer.take("511"), pacer.take("511")]
        #expect(pacer.isDue(load: self.idle, now: self.at(0)))
        let due = [pacer.takeDue(load: self.busy, now: self.at(69)), pacer.takeDue(load: self.busy, now: self.at(70))]
        #expect(taken == [511, nil])
        #expect(due == [[], Array(0..<511)])
    }

    @Test("in a large cluster, the next batch of session claims is sent sooner if only one peer has yet to respond")
    func steadyArrivals() {
        var pacer = ClaimPacer<Int>()
        let open = ClaimPacer<Int>.Load(peers: 29, awaited: 29)
        for number in 0..<12 { _ = pacer.holds(number, of: "\(number)", load: open, now: self.at(Int64(number) * 10)) }
        #expect(pacer.nextDeadline(load: open, now: self.at(190)) == self.at(200))
        #expect(pacer.nextDeadline(load: .init(peers: 29, awaited: 1), now: self.at(110)) == self.at(120))
    }

    @Test("a batch of session claims accepts only claims to the same peers, up to its size limit")
    func batch() {
        var batch = ClaimBatch()
        let results = [
            batch.add([.send(.claim(self.claim(1)), to: "b")]),
            batch.add([.send(.claim(self.claim(2)), to: "c")]),
            batch.add([.send(.claim(self.claim(3)), to: "b"), .offersOver]),
            batch.add([.send(.claim(self.claim(4, String(repeating: "x", count: 20_000))), to: "b")]),
            batch.add([.send(.claim(self.claim(5)), to: "b")]),
        ]
        #expect(results == [true, false, false, true, false])
        #expect(batch.claims.map(\.number) == [1, 4])
    }

    @Test("batches of session claims and responses have a fixed encoding, and truncated ones are rejected")
    func encoding() throws {
        let fields = "00 00 00 00 00 00 00 07 01 01 63"
        let samples: [(MigrationMessage, String)] = [
            (.claims([self.claim(5), self.claim(6)]), "1e 02 05 \(fields) 01 \(fields)"),
            (.noSessions(claims: [5, 7, 6]), "28 03 05 02 ff ff ff ff ff ff ff ff ff 01"),
        ]
        for (message, text) in samples {
            let body = ByteBuffer(hexadecimal: text)
            #expect(message.encode() == body)
            #expect(try MigrationMessage.decode(body) == message)
            for length in 0..<body.readableBytes {
                let part = ByteBuffer(bytes: body.readableBytesView.prefix(length))
                #expect(throws: LinkError.self) { try MigrationMessage.decode(part) }
            }
        }
    }

    @Test("a batched response to session claims has the same effect as single responses", arguments: [1, 20])
    func responses(others: Int) {
        let now = self.at(0)
        let peers = ["b", "c", "d", "e", "f"]
        var core = MigrationCore(name: "a", epoch: 1)
        for peer in peers { _ = core.onKnown(peer, epoch: 1, now: now) + core.onLinkUp(peer, now: now) }
        let numbers = (["x"] + (0..<others).map { String($0) }).map {
            core.onConnect(clientID: $0, userName: nil, discards: false, epoch: 1, now: now).number
        }
        #expect(!core.isUninvolved(with: "x") && core.isUninvolved(with: "z"))
        let taken = ["x", "z"].map { core.takeUnrelatedClaim(self.claim(1, $0), from: NodeID(name: "b", epoch: 1)) }
        #expect(taken == [false, true])
        _ = core.onResponse(numbers[others / 2], .none, epoch: 0, from: "d", now: now)
        var single = core
        for peer in ["b"] + peers {
            let actions = core.onMessage(.noSessions(claims: numbers), from: peer, now: now)
            let expected = numbers.flatMap { single.onResponse($0, .none, epoch: 0, from: peer, now: now) }
            #expect(actions == expected)
            #expect(
                core.claims.sortedNumbers.map { core.claims[$0]?.awaited }
                    == single.claims.sortedNumbers.map { single.claims[$0]?.awaited }
            )
            #expect(
                core.claims.sortedNumbers.map { core.claims[$0]?.responded }
                    == single.claims.sortedNumbers.map { single.claims[$0]?.responded }
            )
        }
        #expect(core.claims.count == 0)
    }

    @Test("a sent batch of claim responses is left out of a link's outstanding message count until the link breaks")
    func outstanding() {
        var sender = LinkSender(stream: 1)
        sender.enqueue(control: MigrationMessage.flush(1).encode())
        sender.enqueue(control: MigrationMessage.noSessions(claims: [1]).encode())
        while sender.next() != nil {}
        #expect(sender.outstandingMessages == 1)
        sender.onDisconnected()
        #expect(sender.outstandingMessages == 2)
    }
}
