import Dunlin
import Support

/// An option in a configuration of mosquitto.
struct MosquittoLine: Equatable {
    var path: String
    var number: Int
    var option: String
    /// The rest of the line. Paths and other texts may have spaces.
    var value: String

    /// Numbers and switches end at a space, so a comment may follow them.
    var words: [String] {
        self.value.split(whereSeparator: \.isWhitespace).prefix { !$0.hasPrefix("#") }.map(String.init)
    }
    var word: String { self.words.first ?? "" }
    var isOn: Bool? { ["true": true, "1": true, "false": false, "0": false][self.word] }
    /// Nil for 0 and -1, which mean no limit.
    var limit: String? { Int(self.word).flatMap { $0 > 0 ? "\($0)" : nil } }
    var source: SettingEntry.Source { .file(self.path, line: self.number) }
}

/// Where a configuration and the files that it names are read from.
struct MosquittoFiles {
    struct Failure: Error, CustomStringConvertible {
        var description: String
    }

    var text: (_ path: String) throws -> String
    var names: (_ folder: String) throws -> [String]

    /// The options of a configuration in the order in which mosquitto reads them.
    ///
    /// - Throws: if a part cannot be read. It may be the one that asks for passwords.
    func lines(of path: String) throws(Failure) -> [MosquittoLine] {
        var lines: [MosquittoLine] = []
        for line in try self.ownLines(of: path) {
            guard line.option == "include_dir", !line.value.isEmpty else {
                lines.append(line)
                continue
            }
            let names: [String]
            do {
                names = try self.names(line.value)
            } catch {
                throw Failure(
                    description:
                        "\(line.source): cannot read the directory \(line.value): \(plainDescription(of: error))"
                )
            }
            for name in names.filter({ $0.hasSuffix(".conf") }).sorted(by: Self.precedes) {
                lines += try self.ownLines(of: line.value.appendingPath(name))
            }
        }
        return lines
    }

    /// By the alphabet, each capital letter just before its small one.
    private static func precedes(_ left: String, _ right: String) -> Bool {
        left.lexicographicallyPrecedes(right) { ($0.uppercased(), $0) < ($1.uppercased(), $1) }
    }

    private func ownLines(of path: String) throws(Failure) -> [MosquittoLine] {
        let text: String
        do {
            text = try self.text(path)
            try FileText.requireIntact(text, hasComments: true)
        } catch {
            throw Failure(description: "\(path): \(plainDescription(of: error))")
        }
        let rows = text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline)
        return rows.enumerated().compactMap { index, row in
            let line = row.drop(while: \.isWhitespace)
            guard !line.isEmpty, !line.hasPrefix("#") else { return nil }
            let option = line.prefix { !$0.isWhitespace }
            var value = line[option.endIndex...].drop(while: \.isWhitespace)
            while value.last?.isWhitespace == true { value.removeLast() }
            return MosquittoLine(path: path, number: index + 1, option: String(option), value: String(value))
        }
    }
}

extension String {
    func appendingPath(_ name: String) -> String { self + (self.hasSuffix("/") ? "" : "/") + name }
}
