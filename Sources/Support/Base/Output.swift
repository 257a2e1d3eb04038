/// Writes whole texts to standard output or standard error, at once and unbuffered.
package enum Output {
    package static func write(_ text: String, to descriptor: Int32) {
        var rest = Array(text.utf8)[...]
        while !rest.isEmpty {
            let count = rest.withUnsafeBytes { Platform.write(descriptor, $0.baseAddress, $0.count) }
            // Nobody is reading any more, so nothing can be reported.
            guard count > 0 else { return }
            rest = rest.dropFirst(count)
        }
    }
}
