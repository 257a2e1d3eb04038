import Dunlin
import Testing

@testable import DunlinFiles
@testable import node

@Suite("The options of mosquitto")
struct MosquittoOptionTests {
    @Test("the manual has a row for every mosquitto option except those of plugins")
    func documented() throws {
        let root = "\(#filePath)".split(separator: "/").dropLast(3).reduce("") { "\($0)/\($1)" }
        let page = try TextFile.read("\(root)/docs/reference/mosquitto-options.md", bytesMax: 1 << 20)
        let cells = page.split(separator: "\n").filter { $0.hasPrefix("| `") }.compactMap {
            $0.split(separator: "|").first
        }
        let named = cells.flatMap { $0.split(separator: "`") }.filter { !$0.contains(" ") }.map(String.init)
        let known = MosquittoOption.byName.filter { if case .detail = $0.value { false } else { true } }.keys
        #expect(Set(named).symmetricDifference(known) == [])
    }
}
