/// Shortens and escapes messages about a file, which may be numerous and may quote any of its text.
///
/// A long message loses its middle, because the location is at the start and the advice is at the end.
package func abridged(_ messages: [String]) -> [String] {
    let countMax: Int = 20
    let endLength: Int = 300
    var result: [String] = []
    for message in messages.prefix(countMax) {
        // Scalars are counted because a single character can be of any size.
        let scalars: String.UnicodeScalarView = message.unicodeScalars
        guard scalars.count > 2 * endLength else {
            result.append(message.escaped)
            continue
        }
        var short: String = ""
        short.unicodeScalars.append(contentsOf: scalars.prefix(endLength))
        short += "…"
        short.unicodeScalars.append(contentsOf: scalars.suffix(endLength))
        result.append(short.escaped)
    }
    if messages.count > countMax { result.append("further problems not shown: \(messages.count - countMax)") }
    return result
}
