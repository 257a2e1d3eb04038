import NIOCore

extension Broker {
    /// The clients whose sessions on this node hold messages of a queue, in order. See `QueueScan.queue`.
    package func holders(ofQueue name: String) async -> [String] {
        guard QueueScan.isGroup(name) else { return self.hasSession(of: name) ? [name] : [] }
        var clients: [String] = []
        for shard in self.shards.indices {
            var next: Int? = 0
            while let first: Int = next {
                let part: (clients: [String], next: Int?)? = await self.search(shard, from: first) { shard, slot in
                    var members: [String] = []
                    let next: Int? = shard.walkSessions(from: slot, stepsMax: Shard.listingStep) { session in
                        if !session.shares(ofGroup: name).isEmpty { members.append(session.clientID.text) }
                        return 0
                    }
                    return (members, next)
                }
                clients += part?.clients ?? []
                next = part?.next
            }
        }
        return Set(clients).sorted()
    }

    /// Runs one step of a scan of a client's queue. Any deletions are stored before this method returns.
    package func step(_ scan: QueueScan, client: String) async -> QueueScan.Outcome {
        let clientID = ClientID(text: client)
        guard let location: SessionShardMap.Location = self.shared.directory.location(of: clientID) else {
            return .missing
        }
        let outcome: QueueScan.Outcome? = await self.shared.requests.request { respond in
            self.shared.mailboxes[location.shard].post(
                .command { shard in
                    guard let session: Session = shard.sessions.find(clientID, location) else { return respond(.busy) }
                    QueueScanStep(scan, of: session, on: shard, done: respond).run()
                }
            )
        }
        return outcome ?? .missing
    }
}

extension Session {
    func shares(ofGroup name: String) -> Set<UInt16> {
        Set(self.state.shares.all.filter { QueueScan.group(name, includes: $0.filter) }.map(\.number))
    }

    /// For how long the oldest message has been waiting for a connected client; 0 if none is, or the client is offline.
    func delaySeconds(on shard: Shard) -> Int {
        guard let connection: Connection = self.connection else { return 0 }
        var seconds: Int =
            connection.backlog > 0 ? Int((shard.now - connection.progress.lastTaken).nanoseconds / 1_000_000_000) : 0
        if let entry: SessionQueue.Entry = self.state.queue.entries.first(where: { $0.state != .done && $0.hasRecord })
        {
            var time: UInt64 = .max
            self.state.queue.withRecord(of: entry) { time = MessageRecord.read($0).flatMap(PublicationTime.of) ?? .max }
            seconds = max(seconds, Int((shard.wallMilliseconds - min(time, shard.wallMilliseconds)) / 1_000))
        }
        // Time spent offline does not count, so the delay is at most the age of the connection.
        return min(seconds, Int((shard.wallMilliseconds - min(self.since, shard.wallMilliseconds)) / 1_000))
    }
}
