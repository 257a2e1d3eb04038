import TestSupport
import Testing

@testable import LocalBroker

/// The fuzz target parses each input as the first bytes of a connection.
@Suite("Fuzz target for PROXY headers")
struct ProxyFuzzTarget: FuzzTarget {
    @Test("the PROXY header fuzz target passes on its seeds and regression inputs")
    func corpus() throws { try Self.checkCorpus() }

    static func seeds() -> [[UInt8]] { ProxyHeaderTests.goldens.map(\.bytes) }

    static func run(_ input: [UInt8]) throws -> Bool {
        guard let header = try? Self.parse(input) else { return false }
        try Self.require(header.length <= input.count, "the header is longer than the input")
        try Self.require(Self.parse(Array(input[..<header.length])) == header, "the following bytes change the header")
        for length in [header.length / 2, header.length - 1] {
            try Self.require(Self.parse(Array(input[..<length])) == nil, "a truncated header was accepted")
        }
        return true
    }

    private static func parse(_ input: [UInt8]) throws -> ProxyHeader? { try ProxyHeader.parse(input.span.bytes) }
}
