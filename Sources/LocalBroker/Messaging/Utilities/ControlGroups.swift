/// The process's Linux control groups, in version 1 or 2. A group's limit also applies to its descendants.
enum ControlGroups {
    /// Returns the limit files of the groups in `/proc/self/cgroup` and of their ancestors, outermost first.
    ///
    /// - Parameters:
    ///   - controller: the controller of the limit, by which version 1 names its groups.
    ///   - first: the limit's file in version 1.
    ///   - second: the limit's file in version 2, whose groups have all controllers.
    static func files(cgroups text: String, controller: String, first: String, second: String) -> [String] {
        text.split(separator: "\n").flatMap { line -> [String] in
            let fields = line.split(separator: ":", maxSplits: 2, omittingEmptySubsequences: false)
            guard fields.count == 3 else { return [] }
            let root: String
            let file: String
            if fields[0] == "0", fields[1].isEmpty {
                (root, file) = ("/sys/fs/cgroup", second)
            } else if fields[1].split(separator: ",").contains(Substring(controller)) {
                (root, file) = ("/sys/fs/cgroup/\(controller)", first)
            } else {
                return []
            }
            let names = fields[2].split(separator: "/")
            return (0...names.count).map { count in
                ([root] + names.prefix(count).map(String.init) + [file]).joined(separator: "/")
            }
        }
    }
}
