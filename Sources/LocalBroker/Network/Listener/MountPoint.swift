import Protocol

/// The topic subtree to which a listener's clients are confined.
package struct MountPoint: Sendable {
    package static let valid =
        "a topic prefix that ends with a slash, has no wildcards and does not start with $, such as hall2/"

    let bytes: [UInt8]

    /// Nil if `text` is not a valid mount point.
    package init?(_ text: String) {
        self.bytes = Array(text.utf8)
        guard TopicName.isValid(text), self.bytes.last == UInt8(ascii: "/"), self.bytes.first != UInt8(ascii: "$")
        else {
            return nil
        }
    }

    /// Adds the mount point to a client's filter.
    func mounted(_ filter: [UInt8]) -> [UInt8] {
        let part = TopicRules.matchingPart(of: filter)
        return Array(filter[..<part.startIndex]) + self.bytes + part
    }

    /// Removes the mount point from a topic; nil if the topic is outside it.
    func unmounted(_ topic: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer? {
        guard topic.count > self.bytes.count, topic.starts(with: self.bytes) else { return nil }
        return UnsafeRawBufferPointer(rebasing: topic[self.bytes.count...])
    }
}
