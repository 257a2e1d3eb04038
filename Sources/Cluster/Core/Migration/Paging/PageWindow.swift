import NIOCore

/// Sizes the pages pulled from one peer so that they delay other traffic only briefly.
///
/// A page is timed from its request until it is stored and replicated, so the size adapts to the slowest of the link,
/// the disk and the replica's link. Any time beyond the fastest page's counts as queueing delay.
///
/// Delay that persists with the smallest pages is caused by other work, and does not count. Otherwise a busy disk would
/// keep the pages so small that a growing queue is never transferred.
struct PageWindow: Sendable {
    private static let lowDelay: TimeAmount = .milliseconds(200)
    private static let highDelay: TimeAmount = .milliseconds(400)
    private static let sampleCount: Int = 16

    private let settings: PagingSettings
    private var fastest: TimeAmount?
    /// How long a page takes because of other work.
    private var background: TimeAmount = .zero
    private var smallestTimes: [TimeAmount] = []
    private var recentTimes: [TimeAmount] = []
    private(set) var pageBytes: Int

    init(_ settings: PagingSettings) {
        self.settings = settings
        self.pageBytes = settings.firstPageBytes
    }

    /// Adapts the page size after a page is stored. The new size derives from the requested size, so pages that were in
    /// flight together change the size only once.
    mutating func onStored(bytes: Int, requested: Int, after time: TimeAmount) {
        // An empty page needs no write, and would make every other page look slow.
        let isFull: Bool = bytes >= requested / 2
        if isFull { self.record(time, isSmallest: requested <= self.settings.pageBytesMin) }
        let delay: TimeAmount = time - max(self.fastest ?? time, self.background)
        if delay > Self.highDelay {
            self.pageBytes = max(self.settings.pageBytesMin, min(self.pageBytes, requested / 2))
        } else if delay < Self.lowDelay, isFull, requested == self.pageBytes {
            self.pageBytes = min(self.settings.pageBytesMax, requested + requested / 4)
        }
    }

    private mutating func record(_ time: TimeAmount, isSmallest: Bool) {
        self.fastest = min(self.fastest ?? time, time)
        self.recentTimes.append(time)
        if self.recentTimes.count == Self.sampleCount {
            self.background = min(self.background, exchange(&self.recentTimes, with: []).max() ?? time)
        }
        if isSmallest { self.smallestTimes.append(time) }
        if self.smallestTimes.count == Self.sampleCount {
            // Skip the slowest samples, because a single stall delays every page in flight.
            self.background = exchange(&self.smallestTimes, with: []).sorted(by: >)[PagePuller.pullsPerSourceMax]
        }
    }
}
