import DunlinControl
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

extension RetainedRecord {
    /// Decodes each field on its own, to name the one that is wrong.
    private struct Diagnosis: Decodable {
        let problem: String

        init(from decoder: any Decoder) throws {
            let fields: KeyedDecodingContainer<RetainedRecord.CodingKeys> = try decoder.container(
                keyedBy: RetainedRecord.CodingKeys.self
            )
            func check(_ key: RetainedRecord.CodingKeys, _ type: (some Decodable).Type, _ expected: String) -> String? {
                do {
                    _ = try fields.decodeIfPresent(type, forKey: key)
                    return nil
                } catch {
                    return "'\(key.stringValue)' must be \(expected)"
                }
            }
            let problems: [String] = fields.allKeys.compactMap { key in
                switch key {
                case .qos: check(key, UInt8.self, "0, 1 or 2")
                case .payloadFormatIndicator: check(key, UInt8.self, "0 or 1")
                case .userProperties: check(key, [[String]].self, "pairs of a name and a value")
                default: check(key, String.self, "a string")
                }
            }
            self.problem = problems.min() ?? "'topic' is missing"
        }
    }

    init(line: ArraySlice<UInt8>) throws(ControlFailure) {
        do {
            self = try JSONDecoder().decode(Self.self, from: Data(line))
        } catch {
            throw ControlFailure(
                (try? JSONDecoder().decode(Diagnosis.self, from: Data(line)))?.problem
                    ?? "expected a JSON object as written by '\(ProgramName.current) retained export'"
            )
        }
    }
}
