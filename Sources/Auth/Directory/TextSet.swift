/// Set operations on lists of names or filters. They compare bytes and keep the order that the operator gave.
enum TextSet {
    static func unique(_ texts: [String]) -> [String] {
        guard texts.count > 1 else { return texts }
        var seen: Set<UserName> = []
        return texts.filter { seen.insert(UserName($0)).inserted }
    }

    static func equal(_ left: [String], _ right: [String]) -> Bool {
        Set(left.map(UserName.init)) == Set(right.map(UserName.init))
    }

    static func intersection(_ lists: [[String]]) -> [String] {
        var common: [String] = lists.first ?? []
        for list in lists.dropFirst() {
            let members: Set<UserName> = Set(list.map(UserName.init))
            common.removeAll { !members.contains(UserName($0)) }
        }
        return common
    }
}
