extension Dictionary {
    /// Frees unused capacity once less than a quarter of it is in use. A dictionary otherwise keeps the memory of its
    /// largest size.
    ///
    /// Call it after a removal. Its cost per removal is constant on average, and it leaves small dictionaries alone.
    @inlinable
    package mutating func shrinkIfSparse() {
        guard self.capacity > 4_096, self.count < self.capacity / 4 else { return }
        var smaller = Dictionary(minimumCapacity: self.count)
        for (key, value) in self { smaller[key] = value }
        self = smaller
    }
}
