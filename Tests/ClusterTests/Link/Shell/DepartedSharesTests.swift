import DunlinClusterCore
import Testing

@testable import Cluster

@Suite("Routes of withdrawn share groups")
struct DepartedSharesTests {
    private func group(_ interest: UInt8?, members: UInt32 = 0) -> [TableChange] {
        [TableChange(filter: Array("$share/g/t".utf8), interest: interest, members: members)]
    }

    @Test(
        "while a subscription table is stale, a node keeps the route to a peer's emptied persistent share group",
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
        "if a peer's table snapshot omits a share group, its route is removed later unless the group regains a member",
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
