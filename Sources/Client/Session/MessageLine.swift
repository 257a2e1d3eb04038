/// Elements that are added at the end and taken from the front, in one piece of memory.
///
/// `CircularBuffer` copies an element to look at one of its fields, which took most of the time of an acknowledgement.
struct MessageLine<Element> {
    private var elements: [Element?] = []
    /// Where the first one is. Those before it are gone.
    private var head = 0

    var count: Int { self.elements.count - self.head }
    var isEmpty: Bool { self.count == 0 }

    mutating func reserveCapacity(_ count: Int) { self.elements.reserveCapacity(count) }

    mutating func append(_ element: consuming Element) {
        self.elements.append(element)
    }

    mutating func popFirst() -> Element? {
        guard self.head < self.elements.count else { return nil }
        let first = self.elements[self.head].take()
        self.head += 1
        if self.head == self.elements.count {
            self.elements.removeAll(keepingCapacity: self.head <= 4096)
            self.head = 0
        } else if self.head >= 1024, self.head * 2 >= self.elements.count {
            // Each element is moved once at most for each that was taken.
            self.elements.removeFirst(self.head)
            self.head = 0
        }
        return first
    }

    /// The element so far behind the first one.
    subscript(offset: Int) -> Element {
        get {
            guard let element = self.elements[self.head + offset] else {
                preconditionFailure("the element was already removed")
            }
            return element
        }
        _modify {
            precondition(self.elements[self.head + offset] != nil, "the element was already removed")
            // Checked above; `!` changes the element where it is.
            yield &self.elements[self.head + offset]!
        }
    }

    mutating func removeAll(where isGone: (Element) -> Bool) {
        var kept: [Element?] = []
        for element in self.elements[self.head...] {
            if let element, !isGone(element) { kept.append(element) }
        }
        self.elements = kept
        self.head = 0
    }

    mutating func removeAll() {
        guard !self.elements.isEmpty else { return }
        self.elements = []
        self.head = 0
    }

    /// All of them, the first one first.
    var all: [Element] { self.elements[self.head...].compactMap { $0 } }
}

extension MessageLine: Sendable where Element: Sendable {}
