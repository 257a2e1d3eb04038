import NIOCore

/// The authorization of an event stream or a WebSocket. It is checked repeatedly, because the connection can stay open
/// after its token or login has become invalid.
struct AccessGrant: Sendable {
    private static let checkInterval: TimeAmount = .seconds(1)

    /// Whether the request would still be authorized.
    let isValid: @Sendable () -> Bool

    /// Calls `onRevoked` once if the grant ends while the channel is open. Must be called on the channel's event loop.
    func watch(on channel: any Channel, onRevoked: @escaping () -> Void) {
        let action: NIOLoopBound<() -> Void> = NIOLoopBound(onRevoked, eventLoop: channel.eventLoop)
        let timer: RepeatedTask = channel.eventLoop.scheduleRepeatedTask(
            initialDelay: Self.checkInterval,
            delay: Self.checkInterval
        ) { (task: RepeatedTask) in
            guard !self.isValid() else { return }
            task.cancel()
            action.value()
        }
        channel.closeFuture.whenComplete { _ in timer.cancel() }
    }
}
