/// Prints rows in columns.
package enum TextTable {
    /// - Parameter rows: all of the same length. The first is the heading.
    package static func render(_ rows: [[String]]) -> String {
        let columns = rows.first?.count ?? 0
        // A very long cell overflows its column instead of padding every other row.
        let widths: [Int] = (0..<columns).map { (column: Int) -> Int in
            let lengths: [Int] = rows.map { $0[column].count }
            return lengths.filter { $0 <= 256 }.max() ?? 0
        }
        return rows.map { row in
            let padded: [String] = zip(row, widths).dropLast().map { (cell: String, width: Int) -> String in
                let padding: Int = max(0, width - cell.count) + 2
                return cell + String(repeating: " ", count: padding)
            }
            return padded.joined() + (row.last ?? "") + "\n"
        }.joined()
    }
}
