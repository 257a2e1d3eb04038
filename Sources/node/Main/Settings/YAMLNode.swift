/// A node of a YAML document. An alias resolves to the node that it names, with that node's location.
struct YAMLNode {
    /// A place in the text, counted from 1.
    struct Mark {
        let line: Int
        let column: Int
    }

    struct Scalar {
        let string: String
        /// Whether the scalar is neither quoted nor a block scalar.
        let isPlain: Bool
        /// A number that equal scalars of a document share, so that a long text is not compared again for each of its
        /// aliases.
        let identity: Int
    }

    typealias Mapping = [(key: YAMLNode, value: YAMLNode)]

    enum Content {
        case scalar(Scalar)
        case sequence([YAMLNode])
        case mapping(Mapping)
    }

    let content: Content
    let mark: Mark
    /// The number of levels below this node, including those reached through aliases.
    var height = 0
    /// The length of a scalar, or of the scalars that are the items of a sequence.
    var textBytes = 0

    var scalar: Scalar? { if case .scalar(let scalar) = self.content { scalar } else { nil } }
    var sequence: [YAMLNode]? { if case .sequence(let items) = self.content { items } else { nil } }
    var mapping: Mapping? { if case .mapping(let pairs) = self.content { pairs } else { nil } }
}

/// Why a text is not a valid YAML document.
enum YAMLError: Error {
    /// The offset counts characters.
    case reader(problem: String, offset: Int?)
    case scanner(problem: String, YAMLNode.Mark)
    case structure(problem: String, YAMLNode.Mark)
    case duplicate(key: String, first: YAMLNode.Mark)
    case tooDeep(YAMLNode.Mark)
}
