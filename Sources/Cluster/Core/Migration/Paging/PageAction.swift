package import NIOCore

/// The broker's part in a paged transfer, as instructed by `MigrationCore`.
package enum PageAction: Hashable, Sendable {
    /// Why the destination ends a transfer early. The raw values appear in the log.
    package enum Failure: String, Hashable, Sendable {
        case sourceTimeout = "the peer has stopped sending pages"
        case storageTimeout = "storing or replicating a page timed out"
        case rejected = "the queue is invalid or too large, or the session is no longer needed here"
        case sourceUnavailable = "the peer is unavailable"
        case takenBack = "the peer keeps the session"
        case refused = "another node refused the claim"
        case outOfSequence = "the peer sent an unexpected message"
        case stateMissing = "the session state did not follow the pages"
    }

    // At the source.
    /// Read the session without its messages; `onHeadRead` follows.
    case readHead(ClaimKey)
    /// Read the next page of the queue; `onPageRead` follows.
    case readPage(ClaimKey, bytes: Int, safeThrough: UInt64)
    /// The destination has all pages; `onFenced` follows.
    case resume(ClaimKey)
    // At the destination.
    /// Prepare to store pages; `onPagesOpened` follows.
    case open(UInt64, source: String, head: ByteBuffer)
    /// Store a page; `onPageStored` follows.
    case store(UInt64, source: String, page: ByteBuffer, through: UInt64)
    case drop(UInt64, source: String, Failure)
}
