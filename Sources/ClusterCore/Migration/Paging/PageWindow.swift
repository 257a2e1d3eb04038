import NIOCore

/// Sizes the pages pulled from one peer so that they delay other traffic only briefly.
///
/// A page is timed from its request until it is stored and replicated, so the size adapts to the slowest of the link,
/// the disk and the replica's link. Any time beyond the fastest page's counts as queueing delay.
struct PageWindow: Sendable {
    private static let lowDelay: TimeAmount = .milliseconds(200)
    private static let highDelay: TimeAmount = .milliseconds(400)

    private let settings: PagingSettings
    private var fastest: TimeAmount?
    private(set) var pageBytes: Int

    init(_ settings: PagingSettings) {
        self.settings = settings
        self.pageBytes = settings.firstPageBytes
    }

    /// The new size derives from the requested one, so pages that were in flight together change it only once.
    mutating func onStored(bytes: Int, requested: Int, after time: TimeAmount) {
        // An empty page needs no write, and would make every other page look slow.
        let isFull: Bool = bytes >= requested / 2
        if isFull { self.fastest = min(self.fastest ?? time, time) }
        let delay: TimeAmount = time - (self.fastest ?? time)
        if delay > Self.highDelay {
            self.pageBytes = max(self.settings.pageBytesMin, min(self.pageBytes, requested / 2))
        } else if delay < Self.lowDelay, isFull, requested == self.pageBytes {
            self.pageBytes = min(self.settings.pageBytesMax, requested + requested / 4)
        }
    }
}
