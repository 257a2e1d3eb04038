import CDunlinYAML

/// Builds nodes from libyaml's events. libyaml's own loader is not used, because it accepts recursive aliases and
/// unlimited nesting.
///
/// All scalars remain strings, and `<<` is a key like any other.
struct YAMLComposer {
    /// The nesting limit. It is needed because nodes are freed recursively, and libyaml's time for each token grows
    /// with the depth.
    private static let depthMax = 128
    private static let eventsMax: Int = 100_000
    /// The size limit of all `%TAG` directives. libyaml compares each with all others, and copies its prefix for each
    /// use.
    private static let directiveBytesMax: Int = 4096
    private static let noMemory = YAMLError.reader(problem: "out of memory", offset: nil)

    /// A sequence or mapping that is still being parsed.
    private struct Open {
        let anchor: String?
        let mark: YAMLNode.Mark
        var children: [YAMLNode] = []
    }

    private struct TaggedText: Hashable {
        /// Only the end of the tag is kept, because one directive can make the tags of many scalars long.
        let tag: [UInt8]
        let text: String
    }

    private var open: [Open] = []
    /// The nodes by anchor name. A node is added only when complete, so it cannot contain itself. Aliases share its
    /// storage, so they take no more memory.
    private var anchors: [String: YAMLNode] = [:]
    private var identities: [TaggedText: Int] = [:]
    private var root: YAMLNode?
    private var eventCount: Int = 0

    /// The only document of a text; nil if it has none.
    static func compose(_ yaml: String) throws(YAMLError) -> YAMLNode? {
        try Self.checkDirectives(yaml)
        // The parser keeps pointers to its input and to itself between calls, so both need stable addresses.
        let input = UnsafeMutableBufferPointer<UInt8>.allocate(capacity: yaml.utf8.count)
        defer { input.deallocate() }
        _ = input.initialize(fromContentsOf: yaml.utf8)
        let parser = UnsafeMutablePointer<yaml_parser_t>.allocate(capacity: 1)
        defer { parser.deallocate() }
        guard yaml_parser_initialize(parser) == 1 else { throw Self.noMemory }
        defer { yaml_parser_delete(parser) }
        yaml_parser_set_encoding(parser, YAML_UTF8_ENCODING)
        yaml_parser_set_input_string(parser, input.baseAddress, input.count)

        var composer = YAMLComposer()
        while true {
            var event = yaml_event_t()
            guard yaml_parser_parse(parser, &event) == 1 else { throw Self.error(of: parser.pointee, in: yaml) }
            defer { yaml_event_delete(&event) }
            if event.type == YAML_STREAM_END_EVENT { return composer.root }
            try composer.take(event)
        }
    }

    private static func checkDirectives(_ yaml: String) throws(YAMLError) {
        guard yaml.utf8.contains(UInt8(ascii: "%")) else { return }
        var bytes: Int = 0
        for line in yaml.split(whereSeparator: \.isNewline) where line.hasPrefix("%TAG") { bytes += line.utf8.count }
        guard bytes <= Self.directiveBytesMax else {
            throw .reader(problem: "the %TAG directives are too long; remove them", offset: nil)
        }
    }

    /// The event's data is a union: only the member that its type names may be read.
    private mutating func take(_ event: yaml_event_t) throws(YAMLError) {
        let mark = Self.mark(event.start_mark)
        self.eventCount += 1
        guard self.eventCount <= Self.eventsMax else { throw .tooDeep(mark) }
        switch event.type {
        case YAML_DOCUMENT_START_EVENT:
            guard self.root == nil else {
                throw .structure(problem: "the file must contain only one YAML document", mark)
            }
        case YAML_ALIAS_EVENT:
            guard let name = Self.text(event.data.alias.anchor), let node = self.anchors[name] else {
                throw .structure(problem: "found undefined alias", mark)
            }
            guard self.open.count + node.height <= Self.depthMax else { throw .tooDeep(mark) }
            self.add(node, anchor: nil)
        case YAML_SCALAR_EVENT:
            let scalar = self.scalar(of: event)
            let node = YAMLNode(content: .scalar(scalar), mark: mark, textBytes: scalar.string.utf8.count)
            self.add(node, anchor: Self.text(event.data.scalar.anchor))
        case YAML_SEQUENCE_START_EVENT: try self.begin(at: mark, anchor: Self.text(event.data.sequence_start.anchor))
        case YAML_MAPPING_START_EVENT: try self.begin(at: mark, anchor: Self.text(event.data.mapping_start.anchor))
        case YAML_SEQUENCE_END_EVENT: try self.end(isMapping: false)
        case YAML_MAPPING_END_EVENT: try self.end(isMapping: true)
        default: break
        }
    }

    private mutating func scalar(of event: yaml_event_t) -> YAMLNode.Scalar {
        let scalar = event.data.scalar
        // Copy the bytes, because they are freed with the event. Use their length, because an escape can produce a NUL.
        let text = String(decoding: UnsafeBufferPointer(start: scalar.value, count: scalar.length), as: UTF8.self)
        let tagged = TaggedText(tag: Array((Self.text(scalar.tag) ?? YAML_STR_TAG).utf8.suffix(64)), text: text)
        let identity = self.identities[tagged] ?? self.identities.count
        self.identities[tagged] = identity
        return YAMLNode.Scalar(string: text, isPlain: scalar.style == YAML_PLAIN_SCALAR_STYLE, identity: identity)
    }

    private mutating func begin(at mark: YAMLNode.Mark, anchor: String?) throws(YAMLError) {
        guard self.open.count < Self.depthMax else { throw .tooDeep(mark) }
        self.open.append(Open(anchor: anchor, mark: mark))
    }

    private mutating func end(isMapping: Bool) throws(YAMLError) {
        guard let ended = self.open.popLast() else { return }
        let children = ended.children
        let node = YAMLNode(
            content: isMapping ? .mapping(try Self.pairs(children)) : .sequence(children),
            mark: ended.mark,
            height: 1 + (children.map(\.height).max() ?? 0),
            textBytes: isMapping ? 0 : children.reduce(0) { $0 + ($1.scalar == nil ? 0 : $1.textBytes) }
        )
        self.add(node, anchor: ended.anchor)
    }

    private mutating func add(_ node: YAMLNode, anchor: String?) {
        if let anchor { self.anchors[anchor] = node }
        if let last = self.open.indices.last { self.open[last].children.append(node) } else { self.root = node }
    }

    /// Only scalar keys are checked for duplicates. Other keys name no setting, and aliases can make them arbitrarily
    /// large.
    private static func pairs(_ children: [YAMLNode]) throws(YAMLError) -> YAMLNode.Mapping {
        let pairs = stride(from: 1, to: children.count, by: 2).map { (key: children[$0 - 1], value: children[$0]) }
        var marks: [Int: YAMLNode.Mark] = [:]
        var duplicates: [Int: (key: String, first: YAMLNode.Mark)] = [:]
        for (key, _) in pairs {
            guard let scalar = key.scalar else { continue }
            if let first = marks[scalar.identity] {
                duplicates[scalar.identity] = (scalar.string, first)
            } else {
                marks[scalar.identity] = key.mark
            }
        }
        if let (key, first) = duplicates.values.min(by: { $0.key < $1.key }) {
            throw .duplicate(key: key, first: first)
        }
        return pairs
    }

    private static func error(of parser: yaml_parser_t, in yaml: String) -> YAMLError {
        guard let problem = parser.problem.map({ String(cString: $0) }) else { return Self.noMemory }
        switch parser.error {
        case YAML_READER_ERROR:
            let index = yaml.utf8.prefix(parser.problem_offset).endIndex.samePosition(in: yaml)
            return .reader(problem: problem, offset: index.map { yaml[..<$0].count })
        case YAML_SCANNER_ERROR: return .scanner(problem: problem, Self.mark(parser.problem_mark))
        default: return .structure(problem: problem, Self.mark(parser.problem_mark))
        }
    }

    private static func mark(_ mark: yaml_mark_t) -> YAMLNode.Mark {
        YAMLNode.Mark(line: mark.line + 1, column: mark.column + 1)
    }

    /// libyaml ends anchors and tags with a NUL.
    private static func text(_ pointer: UnsafePointer<UInt8>?) -> String? { pointer.map { String(cString: $0) } }
}
