import DequeModule

extension Deque {
    /// Removes the first element, and frees the storage once a large backlog has drained.
    ///
    /// - Parameter peak: the largest count since the storage was last freed. The caller stores it, because `Deque`
    ///   neither shrinks nor reports its capacity.
    mutating func popFirst(trackingPeak peak: inout Int) -> Element? {
        peak = Swift.max(peak, self.count)
        let element: Element? = self.popFirst()
        if self.isEmpty, peak >= 1_024 {
            self.removeAll(keepingCapacity: false)
            peak = 0
        }
        return element
    }
}
