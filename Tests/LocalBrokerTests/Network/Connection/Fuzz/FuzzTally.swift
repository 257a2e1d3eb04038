/// Counts the situations that the fuzzer has reached, to check that it is effective.
import TestSupport

struct FuzzTally: CustomStringConvertible {
    /// Packets sent, whether intact or corrupt.
    var inputs = 0
    var connectionsAccepted = 0
    var sessionsResumed = 0
    var messagesReceived = 0
    var messagesResent = 0
    var responses = 0
    var brokenOff = 0
    /// Messages that could be compared with an earlier one of their stream.
    var ordered = 0
    /// Connections that the broker closed because of the client's input.
    var refused = 0

    var isVaried: Bool {
        self.connectionsAccepted * 100 > self.inputs && self.sessionsResumed > 0 && self.messagesReceived > 0
            && self.messagesResent > 0 && self.responses * 10 > self.inputs && self.refused > 0 && self.brokenOff > 0
            && self.ordered > 0
    }

    var description: String {
        "inputs \(self.inputs), connections \(self.connectionsAccepted), resumed \(self.sessionsResumed), messages "
            + "\(self.messagesReceived), resent \(self.messagesResent), answers \(self.responses), refused "
            + "\(self.refused), broken off \(self.brokenOff), in order \(self.ordered)"
    }

    static func += (sum: inout FuzzTally, part: FuzzTally) {
        sum.inputs += part.inputs
        sum.connectionsAccepted += part.connectionsAccepted
        sum.sessionsResumed += part.sessionsResumed
        sum.messagesReceived += part.messagesReceived
        sum.messagesResent += part.messagesResent
        sum.responses += part.responses
        sum.brokenOff += part.brokenOff
        sum.ordered += part.ordered
        sum.refused += part.refused
    }
}

extension SplitMix64 {
    /// Returns true with a probability of `percent` percent.
    mutating func chance(_ percent: Int) -> Bool {
        Int.random(in: 0..<100, using: &self) < percent
    }

    mutating func below(_ bound: Int) -> Int {
        Int.random(in: 0..<bound, using: &self)
    }

    mutating func pick<Element>(_ choices: [Element]) -> Element {
        choices[self.below(choices.count)]
    }
}
