import DunlinClusterCore
import Testing

@testable import Cluster

@Suite("Routes of withdrawn share groups")
struct DepartedSharesTests {
    private func group(_ interest: UInt8?, members: UInt32 = 0) -> [TableChange] {
        [TableChange(filter: Array("$share/g/t".utf8), interest: interest, members: members)]
    }

    @Test(
        "a share group keeps its route after its last member leaves only if it is persistent and a table is stale",
        arguments: [false, true]
    )
    func withdrawal(isStale: Bool) {
        for interest in [1, 5] as [UInt8] {
            var shares = DepartedShares(table: self.group(interest, members: 2))
            let expected = self.group(isStale && interest == 5 ? interest : nil)
            let routes = shares.routes(forChanges: self.group(nil)) { isStale }
            #expect(routes == expected)
        }
    }

    @Test(
        "a share group's route that a snapshot omits is removed later, unless a member has returned",
        arguments: [false, true]
    )
    func snapshot(returns: Bool) {
        var shares = DepartedShares(table: self.group(5, members: 2))
        let retained = shares.routes(besides: []) { true }
        #expect(retained == self.group(5))
        if returns { _ = shares.routes(forChanges: self.group(1, members: 2)) { true } }
        let expected: [TableChange] = returns ? [] : self.group(nil)
        let released = shares.release()
        #expect(released == expected)
    }
}
