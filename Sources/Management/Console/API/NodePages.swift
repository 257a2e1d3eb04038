/// Pages through a list that is spread over several nodes, one node after the other.
struct NodePages: Sendable {
    var limit: Int
    var after: PageCursor?

    /// - Parameters:
    ///   - names: The nodes, in order.
    ///   - send: Fetches a page from one node.
    func page<Item>(
        of names: [String],
        send: (_ name: String, _ limit: Int, _ after: String?) async throws(ConsoleProblem) -> ItemPage<Item>
    ) async throws(ConsoleProblem) -> ItemPage<NodeItem<Item>> {
        var page: ItemPage<NodeItem<Item>> = ItemPage(nodes: [])
        for name in names where name >= self.after?.node ?? "" {
            let after = name == self.after?.node ? self.after?.after : nil
            // Once the page is full, ask for one more item to find out whether there is a next page.
            let space = self.limit - page.items.count
            let response: ItemPage<Item>
            do {
                response = try await send(name, max(space, 1), after)
            } catch {
                guard let missing = error.missing else { throw error }
                page.nodes?.append(missing)
                continue
            }
            if space == 0 {
                guard !response.items.isEmpty else { continue }
                page.next = PageCursor(node: name).text
                return page
            }
            page.items += response.items.map { NodeItem(node: name, body: $0) }
            if let next = response.next {
                page.next = PageCursor(node: name, after: next).text
                return page
            }
        }
        return page
    }
}
