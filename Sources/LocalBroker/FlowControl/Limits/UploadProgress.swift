import NIOCore

/// Judges the speed of an upload that holds a grant of the `UploadBudget`. The speed matters only while others wait.
struct UploadProgress {
    enum Verdict {
        case continues
        /// The upload should yield if it can.
        case isSlow
        /// The upload should yield if it can, and must be ended otherwise.
        case hasStopped
    }

    static let reviewInterval: TimeAmount = .seconds(1)
    /// An upload is slow if, at its latest speed, it would need more than this many intervals to finish.
    private static let intervalsToFinish: Int = 30
    /// An upload has stopped if fewer than `progressBytes` have arrived in this many intervals.
    private static let intervalsToStop: Int = 10
    private static let progressBytes: Int = 32 * 1024

    private let size: Int
    private var receivedAtReview: Int
    private var receivedAtProgress: Int
    private var intervalsSinceProgress: Int = 0

    init(size: Int, received: Int) {
        self.size = size
        self.receivedAtReview = received
        self.receivedAtProgress = received
    }

    /// - Parameter isStalled: the broker is not reading from the client, so a lack of progress is not the client's.
    mutating func review(received: Int, othersWait: Bool, isStalled: Bool) -> Verdict {
        let arrived = received - exchange(&self.receivedAtReview, with: received)
        self.intervalsSinceProgress += 1
        if !othersWait || isStalled || received - self.receivedAtProgress >= Self.progressBytes {
            (self.receivedAtProgress, self.intervalsSinceProgress) = (received, 0)
        }
        guard othersWait, self.size - received > arrived * Self.intervalsToFinish else { return .continues }
        return self.intervalsSinceProgress >= Self.intervalsToStop ? .hasStopped : .isSlow
    }
}
