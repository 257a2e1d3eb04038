import Foundation

/// A parser, its sample inputs and the properties that must hold for any input. `scripts/fuzz` runs it under libFuzzer.
package protocol FuzzTarget: Sendable {
    /// Inputs that once caused a failure, in Base64.
    static var regressions: [String] { get }

    /// Valid inputs for the fuzzer to mutate.
    static func seeds() throws -> [[UInt8]]

    /// Parses the input, and throws only if a property is violated.
    ///
    /// - Returns: whether the parser accepted the input.
    static func run(_ input: [UInt8]) throws -> Bool
}

/// A violated property of a parser.
package struct FuzzFailure: Error, CustomStringConvertible {
    package let description: String

    package init(_ description: String) {
        self.description = description
    }
}

extension FuzzTarget {
    package static var regressions: [String] { [] }

    package static func require(_ condition: Bool, _ failure: @autoclosure () -> String) throws {
        if !condition { throw FuzzFailure(failure()) }
    }

    /// Runs the seeds, which must be accepted, and the regression inputs.
    package static func checkCorpus() throws {
        let seeds: [[UInt8]] = try Self.seeds()
        try Self.require(!seeds.isEmpty, "the target has no seeds")
        for seed in seeds { try Self.require(Self.check(seed), "a seed was rejected: \(seed)") }
        for input in try Self.regressionInputs() { _ = try Self.check(input) }
    }

    /// Writes each seed and regression input to a file in an existing directory.
    package static func writeCorpus(to directory: String) throws {
        for (index, input) in try (Self.seeds() + Self.regressionInputs()).enumerated() {
            try Data(input).write(to: URL(fileURLWithPath: "\(directory)/seed-\(index)"))
        }
    }

    private static func check(_ input: [UInt8]) throws -> Bool {
        do {
            return try Self.run(input)
        } catch {
            throw FuzzFailure("\(error); input: \(Data(input).base64EncodedString())")
        }
    }

    private static func regressionInputs() throws -> [[UInt8]] {
        try Self.regressions.map { text in
            guard let data = Data(base64Encoded: text) else { throw FuzzFailure("invalid Base64: \(text)") }
            return [UInt8](data)
        }
    }
}
