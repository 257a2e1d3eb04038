import ArgumentParser

extension SettingEntry {
    /// Narrows the values down to one, which is the first invalid value if there is any.
    ///
    /// Uses bisection, because each run of the argument parser takes milliseconds.
    func suspectValues(_ setting: SettingCatalogue.Setting) -> ArraySlice<String> {
        var suspects: ArraySlice<String> = self.values[...]
        while suspects.count > 1 {
            let middle: Int = suspects.startIndex + suspects.count / 2
            let half: SettingEntry = SettingEntry(
                key: self.key,
                values: Array(suspects[..<middle]),
                source: self.source
            )
            // The caller parses the remaining value again to report its error.
            let isValid: Bool = (try? setting.parser.parse(half.arguments(setting.kind))) != nil
            suspects = isValid ? suspects[middle...] : suspects[..<middle]
        }
        return suspects
    }
}
