/// Relates positions in a compressed stream to those in its content, so that a socket's undelivered bytes can be
/// expressed as bytes of content. A value without I/O.
package struct CompressedOffsets {
    private typealias Mark = (content: Int, compressed: Int)

    private static let marksMax: Int = 64

    /// The start of the stream, followed by the ends of recent writes.
    private var marks: [Mark] = [(0, 0)]

    package init() {}

    package mutating func onWrite(content: Int, compressed: Int) {
        let last: Mark = self.marks[self.marks.count - 1]
        // Older marks become sparser, which can only raise the result of `content`.
        if self.marks.count >= Self.marksMax {
            self.marks = stride(from: 0, to: self.marks.count, by: 2).map { self.marks[$0] }
        }
        self.marks.append((last.content &+ content, last.compressed &+ compressed))
    }

    /// How much content cannot be decoded without the last `compressed` bytes. Writes count as a whole.
    package func content(ofLast compressed: Int) -> Int {
        let end: Mark = self.marks[self.marks.count - 1]
        return end.content &- (self.marks.last { end.compressed &- $0.compressed >= compressed }?.content ?? 0)
    }
}
