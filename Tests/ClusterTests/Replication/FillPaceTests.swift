import NIOCore
import Testing

@testable import DunlinClusterCore

@Suite("Pacing of replica fills")
struct FillPaceTests {
    @Test("the page size for filling a replica adapts to the link's bandwidth, even if the round-trip time is long")
    func bandwidth() {
        var pace = FillPace()
        var sizes: [Int] = []
        for bytesPerMillisecond in [100_000, 100, 1, 100_000] {
            for _ in 0..<30 {
                let bytes: Int = pace.pageBytes
                let milliseconds: Int = 600 + bytes / bytesPerMillisecond
                pace.onConfirmed(bytes: bytes, after: .milliseconds(Int64(milliseconds)))
            }
            sizes.append(pace.pageBytes >> 10)
        }
        #expect(sizes == [256, 32, 8, 256])
    }
}
