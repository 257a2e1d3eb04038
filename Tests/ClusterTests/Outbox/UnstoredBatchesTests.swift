import NIOCore
import Testing

@testable import Cluster

@Suite("The unconfirmed messages that an outbox has not stored")
struct UnstoredBatchesTests {
    @Test(
        "a pending buffer that is added in parts yields each byte once, and a confirmation removes only whole batches"
    )
    func parts() {
        var unstored = UnstoredBatches()
        unstored.add(ByteBuffer(string: "ab"), through: 2, isCovered: false)
        unstored.add(ByteBuffer(string: "ab"), through: 2, isCovered: false)
        unstored.add(ByteBuffer(string: "abcd"), through: 4, isCovered: false)
        unstored.onTaken()
        unstored.add(ByteBuffer(string: "e"), through: 5, isCovered: false)
        #expect(unstored.bytes == 5)
        let batches: [String?] = ([3, 3, 5, 5] as [UInt64]).map { position in
            unstored.popFirst(through: position).map { String(buffer: $0.records) }
        }
        #expect(batches == ["ab", nil, "cd", "e"])
        #expect(unstored.bytes == 0)
    }
}
