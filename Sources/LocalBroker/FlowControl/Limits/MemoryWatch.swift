import Logging
import NIOCore
import NIOPosix
import Synchronization

/// Samples the process's memory and sends the memory level to the shards. Owned by the first shard's event loop.
final class MemoryWatch {
    private var trims: TrimSchedule = TrimSchedule()
    private var governor: MemoryGovernor
    private let shared: BrokerShared
    private let eventLoop: any EventLoop
    private let residentBytes: () -> Int?

    /// Nil if the system does not report resident memory, or for a promoted replica.
    init?(shared: BrokerShared, eventLoop: any EventLoop, residentBytes: @escaping () -> Int?) {
        guard residentBytes() != nil, shared.configuration.promotion == nil else { return nil }
        shared.applyMemoryMark(shared.configuration.memoryMark)
        self.governor = MemoryGovernor(markBytes: Self.markBytes(shared))
        self.shared = shared
        self.eventLoop = eventLoop
        self.residentBytes = residentBytes
    }

    /// The high-water mark in bytes. If there is none, a value beyond any machine's memory.
    private static func markBytes(_ shared: BrokerShared) -> Int {
        let mark: Int = shared.memoryMarkBytes.load(ordering: .relaxed)
        return mark > 0 ? mark : 1 << 50
    }

    /// Takes a sample and schedules the next one.
    func sample() {
        let resident = self.residentBytes() ?? 0
        let before = (self.governor.level, self.governor.refuses)
        let mark: Int = Self.markBytes(self.shared)
        if mark != self.governor.markBytes { self.governor = MemoryGovernor(markBytes: mark) }
        let directive = self.governor.onSample(
            residentBytes: resident,
            lastingBytes: self.shared.lastingBytes,
            now: .now()
        )
        self.shared.refusesSessionsForMemory.store(directive.refusesSessions, ordering: .relaxed)
        if (directive.level, directive.refuses) != before {
            self.shared.refusesForMemory.store(directive.refuses, ordering: .relaxed)
            for mailbox in self.shared.mailboxes {
                mailbox.post(.command { $0.onMemory(level: directive.level, refusesClients: directive.refuses) })
            }
        }
        let logger = self.shared.configuration.logger
        let metadata: Logger.Metadata = ["resident": "\(resident)", "mark": "\(self.governor.markBytes)"]
        switch directive.change {
        case .entered:
            self.shared.memoryAlarms.add(1, ordering: .relaxed)
            logger.error(
                """
                memory is above the high-water mark; refusing new clients and reducing queue limits (setting: \
                --memory-mark)
                """,
                metadata: metadata
            )
        case .left: logger.notice("memory is below the high-water mark again", metadata: metadata)
        case .none: break
        }
        if self.trims.onSample(residentBytes: resident, now: .now()) || directive.trims {
            NIOThreadPool.singleton.submit { state in
                if state == .active { ProcessMemory.trim() }
            }
        }
        let bound = NIOLoopBound(self, eventLoop: self.eventLoop)
        let now = self.eventLoop.now
        // While memory is plentiful, the sample shares a wake-up with the other work that runs every second.
        let isCalm = directive.nextSample >= MemoryGovernor.calmInterval
        self.eventLoop.scheduleTask(deadline: isCalm ? now.nextSecond : now + directive.nextSample) {
            bound.value.sample()
        }
    }
}

extension BrokerConfiguration.MemoryMark {
    /// The limit in bytes; nil for none.
    func bytes(ofLimit limit: Int?) -> Int? {
        switch self {
        case .off: nil
        case .bytes(let bytes): bytes
        case .share(let share): limit.map { Int(Double($0) * min(max(share, 0.01), 1)) }
        }
    }
}

extension Broker {
    /// Nil if there is no memory high-water mark.
    package var memoryMarkBytes: Int? { self.shared.memoryMark }

    /// Whether resident memory exceeds 3/4 of the high-water mark, so that clients may soon be affected. False if there
    /// is no mark.
    package var isMemoryShort: Bool {
        let mark = self.shared.memoryMarkBytes.load(ordering: .relaxed)
        guard mark > 0, let resident = ProcessMemory.residentBytes() else { return false }
        return resident > mark / 4 * 3
    }
}
