/// Counts the messages of one publisher, which numbers them from 1 and sends each after the last was acknowledged.
struct DeliveryTally {
    private(set) var acknowledged: Int = 0
    /// The number of distinct messages received.
    private(set) var received: Int = 0
    private var highestReceived: Int = 0
    /// The numbers that the subscriber has skipped.
    private var skipped: Set<Int> = []

    /// Messages arrive in order, so a message counts as lost for as long as only later ones have arrived.
    var lost: Int { self.skipped.count }

    mutating func onAcknowledged() {
        self.acknowledged += 1
    }

    /// Ignores duplicates, and numbers that the publisher has not sent.
    mutating func onReceived(_ number: Int) {
        if number > self.highestReceived, number <= self.acknowledged + 1 {
            self.skipped.formUnion(self.highestReceived + 1..<number)
            self.highestReceived = number
            self.received += 1
        } else if self.skipped.remove(number) != nil {
            self.received += 1
        }
    }
}
