/// Entries' slots in topic order.
typealias RetainedIndex = SortedList<UInt32>
