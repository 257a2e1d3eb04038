import LocalBroker

/// The state machine for one pull from a peer.
///
/// It asks for recent changes and falls back to the differing buckets, followed by the changes made meanwhile. The
/// records must be merged together: a grant without the earlier restriction of its role would widen access.
struct DirectoryPull: Sendable {
    /// The maximum number of bucket comparisons, which ends a pull from a peer whose directory changes faster than it
    /// can be read.
    private static let bucketRoundsMax: Int = 2
    private static let responsesMax: Int = 65_536

    /// What to ask next; nil when the pull is complete.
    private(set) var request: DirectorySyncRequest?
    private(set) var records: [DirectoryRecord] = []
    /// How much of the peer's directory this node has once the complete pull is merged.
    private(set) var position: DirectorySyncRequest.Position?
    /// Whether the differing buckets take several pages.
    private(set) var isBulk: Bool = false
    private var reader: DirectoryPageReader = DirectoryPageReader()
    private var bucketRounds: Int = 0
    private var responses: Int = 0

    /// - Parameter position: the result of the last complete pull from this peer.
    init(after position: DirectorySyncRequest.Position?, into directory: Directory) {
        self.position = position
        self.request = .changes(after: position, digest: directory.digest)
    }

    /// - Throws: if the response is invalid. The pull must then be discarded.
    mutating func onResponse(_ response: DirectorySyncRequest.Response, directory: Directory) throws {
        self.responses += 1
        guard self.responses <= Self.responsesMax else { throw ControlFailure("too many pages") }
        switch (self.request, response) {
        case (.changes?, .changes(let values, let position, let hasMore)):
            self.keep(try values.map { try DirectoryRecord(settingValue: $0) }, missingFrom: directory)
            self.position = position
            self.request = hasMore ? .changes(after: position, digest: directory.digest) : nil
        case (.changes?, .digests(let digests, let position)) where digests.count == directory.digests.count:
            self.request = nil
            guard self.bucketRounds < Self.bucketRoundsMax else { return }
            self.bucketRounds += 1
            self.position = position
            self.reader = DirectoryPageReader()
            let buckets: [UInt8] = directory.differingBuckets(from: digests)
            if !buckets.isEmpty { self.request = .page(buckets: buckets, after: nil) }
        case (.page(let buckets, _)?, .page(let page)):
            self.keep(try self.reader.read(page), missingFrom: directory)
            if let next: String = page.next {
                self.isBulk = true
                self.request = .page(buckets: buckets, after: next)
            } else {
                self.request = .changes(after: self.position, digest: directory.digest)
            }
        default:
            throw ControlFailure("the response does not match the request")
        }
    }

    private mutating func keep(_ records: [DirectoryRecord], missingFrom directory: Directory) {
        self.records += records.filter { !directory.includes($0) }
    }
}
