import Logging
import NIOCore

/// Connects the client to its on-disk queue.
extension ClientShell {
    /// Restores the state that an earlier process stored. Must be called before the first connection.
    func beginStore(_ files: QueueFiles, _ contents: QueueContents) {
        let waiters = self.unstored
        self.unstored = []
        let store = QueueStore(files, on: self.eventLoop, self.configuration.logger)
        store.waiters = waiters
        self.store = store
        self.session.restore(contents)
        self.queue.logsQoS0 = self.configuration.queue.keepsQoS0
        self.queue.begin(QueueLog(clientID: self.configuration.clientID, contents), contents.waiting)
        self.mailbox.onRestored(count: contents.waiting.count, bytes: contents.waiting.reduce(0) { $0 + $1.bytes })
        if contents.corruptBytes > 0 {
            self.configuration.logger.notice(
                "the queue log ends with an incomplete record, possibly from a power failure; the record was discarded",
                metadata: ["bytes": "\(contents.corruptBytes)"]
            )
        }
        self.work()
    }

    /// - Parameter body: called with whether all changes so far have reached the disk. For an in-memory queue, it is
    ///   called immediately.
    func whenStored(_ body: @escaping @Sendable (Bool) -> Void) {
        if let store {
            store.waiters.append(body)
        } else if self.configuration.queue.directory != nil {
            self.unstored.append(body)
        } else {
            body(true)
        }
    }

    /// Writes pending output to the connection, after storing the session state that a restarted process would need to
    /// complete these exchanges.
    func flush() {
        guard let store else {
            if let output = self.takeOutput() { self.connection?.write(output) }
            return
        }
        guard !store.isWriting else { return }
        self.queue.remember(self.session.incomingMessages.finished.takeChanges())
        let output = self.takeOutput()
        guard let batch = self.queue.takeBatch(clockOffset: WallClock.offset) else {
            if let output { self.connection?.write(output) }
            for waiter in store.takeWaiters() { waiter(true) }
            return
        }
        let connection = self.connection
        store.write(batch) {
            // If the connection has closed meanwhile, the session retransmits on the next one.
            if let output, let connection, connection === self.connection { connection.write(output) }
            self.work()
        }
    }

    /// Writes the last changes, and unlocks the directory.
    func closeStore() -> EventLoopFuture<Void> {
        for waiter in self.unstored { waiter(false) }
        self.unstored = []
        guard let store else { return self.eventLoop.makeSucceededVoidFuture() }
        self.queue.remember(self.session.incomingMessages.finished.takeChanges())
        self.store = nil
        return store.close(self.queue.takeBatch(clockOffset: WallClock.offset))
    }
}
