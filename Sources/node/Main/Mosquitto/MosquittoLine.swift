import Dunlin
import Support

/// One option in a mosquitto configuration.
struct MosquittoLine: Equatable {
    var path: String
    var number: Int
    var option: String
    /// The rest of the line. Paths and other texts may have spaces.
    var value: String
    /// The scope of the converted plugin that this line represents; nil for an ordinary line.
    var pluginScope: MosquittoOption.Scope?
    /// Whether this line applies the converted `MosquittoAccessPlugin` to listeners.
    var usesAccessPlugin: Bool = false

    /// The words of the value, up to a comment. Numbers and switches end at a space, so a comment may follow them.
    var words: [String] {
        self.value.split(whereSeparator: \.isWhitespace).prefix { !$0.hasPrefix("#") }.map(String.init)
    }
    var word: String { self.words.first ?? "" }
    var isOn: Bool? { ["true": true, "1": true, "false": false, "0": false][self.word] }
    /// The value as a positive limit; nil for 0 and -1, which mean no limit.
    var limit: String? { Int(self.word).flatMap { $0 > 0 ? "\($0)" : nil } }
    var source: SettingEntry.Source { .file(self.path, line: self.number) }
}

/// Reads a configuration and the files that it names.
struct MosquittoFiles {
    struct Failure: Error, CustomStringConvertible {
        var description: String
    }

    /// What a configuration and its included files may contain in total.
    private struct Budget {
        static let limits: String = "1 MiB, 10,000 options and 1,000 files, including those of include_dir"

        var bytes: Int = ConfigurationFile.bytesMax
        var options: Int = 10_000
        var files: Int = 1000

        var isExceeded: Bool { self.bytes < 0 || self.options < 0 || self.files < 0 }
    }

    private static let lineBytesMax: Int = 16 * 1024

    var text: (_ path: String, _ bytesMax: Int) throws -> String
    var names: (_ folder: String) throws -> [String]

    /// The options of a configuration in the order in which mosquitto reads them.
    ///
    /// - Throws: if any part is unreadable, because that part might be the one that requires passwords.
    func lines(of path: String) throws(Failure) -> [MosquittoLine] {
        var lines: [MosquittoLine] = []
        var budget: Budget = Budget()
        var listings: [String: [String]] = [:]
        let own: [MosquittoLine] = try self.ownLines(of: path, &budget)
        for line in own {
            guard line.option == "include_dir", !line.value.isEmpty else {
                lines.append(line)
                continue
            }
            let names: [String]
            do {
                names = try listings[line.value] ?? self.names(line.value).filter { $0.hasSuffix(".conf") }
                listings[line.value] = names
            } catch {
                throw Failure(
                    description:
                        "\(line.source): cannot read the directory \(line.value): \(plainDescription(of: error))"
                )
            }
            for name in names.sorted(by: Self.precedes) {
                lines += try self.ownLines(of: line.value.appendingPath(name), &budget)
            }
        }
        return lines
    }

    /// Alphabetical order, with each uppercase letter just before its lowercase form.
    private static func precedes(_ left: String, _ right: String) -> Bool {
        left.lexicographicallyPrecedes(right) { ($0.uppercased(), $0) < ($1.uppercased(), $1) }
    }

    private func ownLines(of path: String, _ budget: inout Budget) throws(Failure) -> [MosquittoLine] {
        let text: String
        do {
            text = try self.text(path, ConfigurationFile.bytesMax)
        } catch {
            throw Failure(description: "\(path): \(plainDescription(of: error))")
        }
        budget.files -= 1
        budget.bytes -= text.utf8.count
        var lines: [MosquittoLine] = []
        var rest: Substring = text[...]
        var number: Int = 0
        while !rest.isEmpty, !budget.isExceeded {
            let row: Substring = rest.prefix { !$0.isNewline }
            rest = rest[row.endIndex...].dropFirst()
            number += 1
            let line = row.drop(while: \.isWhitespace)
            guard !line.isEmpty, !line.hasPrefix("#") else { continue }
            guard line.utf8.count <= Self.lineBytesMax else {
                throw Failure(description: "\(path) line \(number): the line is longer than \(Self.lineBytesMax) bytes")
            }
            let option = line.prefix { !$0.isWhitespace }
            var value = line[option.endIndex...].drop(while: \.isWhitespace)
            while value.last?.isWhitespace == true { value = value.dropLast() }
            lines.append(MosquittoLine(path: path, number: number, option: String(option), value: String(value)))
            budget.options -= 1
        }
        guard !budget.isExceeded else {
            throw Failure(description: "\(path): the configuration is too large; the limits are \(Budget.limits)")
        }
        return lines
    }
}

extension String {
    func appendingPath(_ name: String) -> String { self + (self.hasSuffix("/") ? "" : "/") + name }
}
