/// The sizes that determine which queues move in pages, and how large the pages are.
package struct PagingSettings: Hashable, Sendable {
    /// A queue below this size always moves *inline*, as part of the session state.
    package var queueBytesMin: Int = 4 << 10
    /// A queue of at least `queueBytesMin` moves inline only while the inline queues in transit to its peer total less
    /// than this many bytes.
    package var inlineBytesMax: Int = 256 << 10
    /// A promoted replica deletes the pages that its host has stored, unless the free disk space is at least this
    /// multiple of the queue's size.
    package var ampleSpaceFactor: Int = 16
    /// If the free space is unknown, a promoted replica deletes the stored pages of queues that have at least this
    /// size.
    package var releaseBytesMin: Int = (64 << 20) + 1
    package var firstPageBytes: Int = 8 << 10
    package var pageBytesMin: Int = 2 << 10
    /// `PayloadLoans` relies on this size, and on `PagePuller.pullsPerSourceMax`.
    package var pageBytesMax: Int = 512 << 10

    package init() {}
}
