import DequeModule

/// A `Deque` that frees its storage once a large backlog has drained.
struct ShrinkingDeque<Element> {
    private var elements: Deque<Element> = Deque()
    /// Whether the storage has grown too large to keep. `Deque` neither shrinks nor reports its capacity.
    private var isLarge: Bool = false

    var count: Int { self.elements.count }
    var isEmpty: Bool { self.elements.isEmpty }

    mutating func reserveCapacity(_ count: Int) { self.elements.reserveCapacity(count) }

    mutating func append(_ element: consuming Element) {
        self.elements.append(element)
        if self.elements.count > 4096 { self.isLarge = true }
    }

    mutating func popFirst() -> Element? {
        let first: Element? = self.elements.popFirst()
        if self.isLarge, self.elements.isEmpty { self.removeAll() }
        return first
    }

    subscript(offset: Int) -> Element {
        get { self.elements[offset] }
        _modify { yield &self.elements[offset] }
    }

    mutating func removeAll(where shouldRemove: (Element) -> Bool) {
        self.elements.removeAll(where: shouldRemove)
        if self.elements.isEmpty { self.removeAll() }
    }

    mutating func removeAll() {
        self.elements = Deque()
        self.isLarge = false
    }

    /// All elements, oldest first.
    var all: [Element] { Array(self.elements) }
}

extension ShrinkingDeque: Sendable where Element: Sendable {}
