import Cluster
import NIOCore

/// Finds adoptions that make no progress, including transfers that keep restarting.
struct AdoptionWatch: Sendable {
    private static let timeout: TimeAmount = .minutes(1)

    private var best: [String: (status: AdoptionStatus, time: NIODeadline)] = [:]

    mutating func stalled(among adoptions: [AdoptionStatus], now: NIODeadline) -> [AdoptionStatus] {
        self.best = self.best.filter { known in adoptions.contains { $0.primary == known.key } }
        return adoptions.filter { adoption in
            guard let best = self.best[adoption.primary],
                adoption.sessionsLeft ?? .max >= best.status.sessionsLeft ?? .max,
                adoption.receivedBytes <= best.status.receivedBytes
            else {
                self.best[adoption.primary] = (adoption, now)
                return false
            }
            return now - best.time >= Self.timeout
        }
    }
}
