#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The fields of a JSON request body. Errors never quote the body, which may contain a password.
struct RequestFields: Sendable {
    private enum Value: Decodable, Equatable {
        case null
        case flag(Bool)
        case integer(Int)
        case text(String)
        case texts([String])
        case other

        init(from decoder: any Decoder) throws {
            let container: any SingleValueDecodingContainer = try decoder.singleValueContainer()
            if container.decodeNil() {
                self = .null
            } else if let flag = try? container.decode(Bool.self) {
                self = .flag(flag)
            } else if let integer = try? container.decode(Int.self) {
                self = .integer(integer)
            } else if let text = try? container.decode(String.self) {
                self = .text(text)
            } else if let texts = try? container.decode([String].self) {
                self = .texts(texts)
            } else {
                self = .other
            }
        }
    }

    private var values: [String: Value] = [:]

    /// An empty body has no fields. Unknown fields are refused: ignoring a misspelled `deny` would widen access.
    init(_ body: [UInt8], allowing names: [String]) throws(ConsoleProblem) {
        guard !body.isEmpty else { return }
        guard let values = try? JSONDecoder().decode([String: Value].self, from: Data(body)),
            values.keys.allSatisfy({ names.contains($0) })
        else {
            throw ConsoleProblem(
                .badRequest,
                "The request body must be a JSON object with only these fields: \(names.joined(separator: ", "))."
            )
        }
        self.values = values
    }

    func isNull(_ name: String) -> Bool { self.values[name] == .null }

    func flag(_ name: String) throws(ConsoleProblem) -> Bool? {
        guard let value: Value = self.values[name] else { return nil }
        guard case .flag(let flag) = value else { throw Self.mismatch(name, "true or false") }
        return flag
    }

    func integer(_ name: String) throws(ConsoleProblem) -> Int? {
        guard let value: Value = self.values[name] else { return nil }
        guard case .integer(let integer) = value else { throw Self.mismatch(name, "an integer") }
        return integer
    }

    func text(_ name: String) throws(ConsoleProblem) -> String? {
        guard let value: Value = self.values[name] else { return nil }
        guard case .text(let text) = value else { throw Self.mismatch(name, "a string") }
        return text
    }

    func texts(_ name: String) throws(ConsoleProblem) -> [String]? {
        guard let value: Value = self.values[name] else { return nil }
        guard case .texts(let texts) = value else { throw Self.mismatch(name, "an array of strings") }
        return texts
    }

    private static func mismatch(_ name: String, _ expected: String) -> ConsoleProblem {
        ConsoleProblem(.badRequest, "'\(name)' must be \(expected).")
    }
}
