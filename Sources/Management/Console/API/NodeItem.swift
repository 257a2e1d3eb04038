import DunlinControl

/// An item of a list, with the node that it comes from.
struct NodeItem<Body: Encodable & Sendable>: Encodable, Sendable {
    var node: String
    /// Must encode as an object. Its fields appear alongside `node`.
    var body: Body

    private enum CodingKeys: String, CodingKey {
        case node
    }

    func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        try container.encode(self.node, forKey: .node)
        try self.body.encode(to: encoder)
    }
}

extension NodeItem: Equatable where Body: Equatable {}

/// A list, or a part of one.
struct ItemPage<Item: Encodable & Sendable>: Encodable, Sendable {
    var items: [Item] = []
    /// Nil on the last page.
    var next: String?
    /// The nodes that did not respond.
    var nodes: [UnavailableNode]?
}
