import Logging
import NIOCore

/// A queue on disk.
extension ClientShell {
    /// Goes on where an earlier process has ended. Before the first connection only.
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
        if contents.damagedBytes > 0 {
            self.configuration.logger.notice(
                "the queue log ends with an incomplete record, possibly from a power failure; the record was discarded",
                metadata: ["bytes": "\(contents.damagedBytes)"]
            )
        }
        self.work()
    }

    /// - Parameter body: is told whether what was done until now is on disk, when that is known. In memory that is at once.
    func whenStored(_ body: @escaping @Sendable (Bool) -> Void) {
        if let store {
            store.waiters.append(body)
        } else if self.configuration.queue.directory != nil {
            self.unstored.append(body)
        } else {
            body(true)
        }
    }

    /// Writes what is to go out. What a new process would have to know of it is on disk first.
    func flush() {
        guard let store else {
            if let output = self.takeOutput() { self.connection?.write(output) }
            return
        }
        guard !store.isWriting else { return }
        self.queue.remember(self.session.arrivals.finished.takeChanges())
        let output = self.takeOutput()
        guard let batch = self.queue.takeBatch(clockOffset: WallClock.offset) else {
            if let output { self.connection?.write(output) }
            for waiter in store.takeWaiters() { waiter(true) }
            return
        }
        let connection = self.connection
        store.write(batch) {
            // What went out on a connection that is gone is sent again on the next one.
            if let output, let connection, connection === self.connection { connection.write(output) }
            self.work()
        }
    }

    /// Writes the last changes, and frees the directory.
    func closeStore() -> EventLoopFuture<Void> {
        for waiter in self.unstored { waiter(false) }
        self.unstored = []
        guard let store else { return self.eventLoop.makeSucceededVoidFuture() }
        self.queue.remember(self.session.arrivals.finished.takeChanges())
        self.store = nil
        return store.close(self.queue.takeBatch(clockOffset: WallClock.offset))
    }
}
