import NIOCore

/// Sizes the pages that fill a replica so that they delay other traffic on a slow link only briefly.
///
/// The fastest confirmation approximates the round-trip time. Any time beyond it counts as delay caused by the page.
struct FillPace: Sendable {
    private static let pageBytesMin: Int = 8 << 10
    private static let lowDelay: TimeAmount = .milliseconds(200)
    private static let highDelay: TimeAmount = .milliseconds(400)

    private(set) var pageBytes: Int = 32 << 10
    private var fastest: TimeAmount?

    mutating func onConfirmed(bytes: Int, after time: TimeAmount) {
        let fastest: TimeAmount = min(self.fastest ?? time, time)
        self.fastest = fastest
        let delay: TimeAmount = time - fastest
        if delay > Self.highDelay {
            self.pageBytes = max(Self.pageBytesMin, self.pageBytes / 2)
        } else if delay < Self.lowDelay, bytes >= self.pageBytes / 2 {
            self.pageBytes = min(ReplicaCursor.pageBytes, self.pageBytes + self.pageBytes / 4)
        }
    }
}
