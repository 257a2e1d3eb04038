package import DunlinClusterCore
import NIOCore

/// One member's response to a request for its report.
package struct CheckResponse: Hashable, Sendable {
    package enum Outcome: Hashable, Sendable {
        case report(CheckReport)
        /// The member did not respond in time.
        case unresponsive
        /// There is no link to the member. The reason is included if it is known.
        case unlinked(reason: String?)
    }

    package var name: String
    package var epoch: UInt64
    package var outcome: Outcome

    package init(name: String, epoch: UInt64, outcome: Outcome) {
        self.name = name
        self.epoch = epoch
        self.outcome = outcome
    }
}

/// One request to all peers, and the responses so far.
///
/// Owned by the link loop.
final class CheckGathering {
    /// The maximum number of peers in one report. It exceeds any real cluster's size, and bounds the report's memory.
    private static let peersMax = 16_384

    private var responses: [CheckResponse]
    /// Peers whose responses are incomplete, and the parts received so far.
    private var waiting: [String: (epoch: UInt64, report: CheckReport?)] = [:]
    private let promise: EventLoopPromise<[CheckResponse]>

    /// - Parameter own: this node's own report.
    init(own: CheckResponse, promise: EventLoopPromise<[CheckResponse]>) {
        self.responses = [own]
        self.promise = promise
    }

    var isComplete: Bool { self.waiting.isEmpty }

    func onQueried(_ name: String, epoch: UInt64) {
        self.waiting[name] = (epoch, nil)
    }

    func onUnlinked(_ name: String, epoch: UInt64, reason: String?) {
        self.responses.append(CheckResponse(name: name, epoch: epoch, outcome: .unlinked(reason: reason)))
    }

    func onPart(_ part: CheckReport, from name: String, epoch: UInt64) throws(LinkError) {
        guard let known = self.waiting[name], known.epoch == epoch else { return }
        var report = known.report ?? part
        if known.report != nil { report.peers += part.peers }
        guard report.peers.count <= Self.peersMax else {
            throw LinkError(.tooLarge, "check report lists too many peers")
        }
        guard part.isLast else {
            self.waiting[name] = (epoch, report)
            return
        }
        self.waiting[name] = nil
        self.responses.append(CheckResponse(name: name, epoch: epoch, outcome: .report(report)))
    }

    /// Ends the wait. Peers that have not responded count as unresponsive.
    func finish() {
        let unresponsive = self.waiting.map {
            CheckResponse(name: $0.key, epoch: $0.value.epoch, outcome: .unresponsive)
        }
        self.waiting = [:]
        self.promise.succeed(self.responses + unresponsive)
    }
}

@available(*, unavailable)
extension CheckGathering: Sendable {}
