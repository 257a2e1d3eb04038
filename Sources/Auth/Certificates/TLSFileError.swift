/// Why a certificate, key or CA file cannot be used. The description names the file.
package struct TLSFileError: Error, Equatable, CustomStringConvertible {
    package let description: String

    package init(_ description: String) {
        self.description = description
    }
}
