/// A queue in an array. Elements leave at the front by an index, and the array is moved up now and then.
package struct Fifo<Element> {
    private var elements: [Element?] = []
    private var head = 0

    package var count: Int { self.elements.count - self.head }
    package var isEmpty: Bool { self.count == 0 }

    package var first: Element? { self.isEmpty ? nil : self.elements[self.head] }

    /// The newest element, to be changed in place.
    package var last: Element? {
        get { self.isEmpty ? nil : self.elements[self.elements.count - 1] }
        _modify {
            precondition(!self.isEmpty, "an empty queue has no last element to change")
            yield &self.elements[self.elements.count - 1]
        }
    }

    /// The newest element of a kind.
    package func last(where isWanted: (Element) -> Bool) -> Element? {
        self.elements[self.head...].last { $0.map(isWanted) ?? false } ?? nil
    }

    package mutating func append(_ element: Element) {
        self.elements.append(element)
    }

    package mutating func popFirst() -> Element? {
        guard !self.isEmpty else { return nil }
        // Empty the slot at once, so that the array does not keep a buffer alive.
        let element = self.elements[self.head].take()
        self.head += 1
        if self.head == self.elements.count {
            self.elements.removeAll(keepingCapacity: self.elements.capacity < 1_024)
            self.head = 0
        } else if self.head >= 64, self.head * 2 >= self.elements.count {
            self.elements.removeFirst(self.head)
            self.head = 0
        }
        return element
    }

    package mutating func removeAll() {
        self.elements.removeAll()
        self.head = 0
    }

    /// Removes all elements for which `isUnwanted` is true. It is asked for the oldest first.
    package mutating func removeAll(where isUnwanted: (Element) -> Bool) {
        self.elements.removeFirst(self.head)
        self.head = 0
        self.elements.removeAll { element in element.map(isUnwanted) ?? true }
    }

    /// All elements, oldest first.
    package var all: [Element] { self.elements[self.head...].compactMap(\.self) }

    /// Puts `others` in front of all elements. The oldest comes first.
    mutating func prepend(_ others: [Element]) {
        self.elements.replaceSubrange(0..<self.head, with: others.map(Optional.some))
        self.head = 0
    }
}

extension Fifo: Sendable where Element: Sendable {}
