#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Errors of `FileManager` and `Data`.
package enum FileFailure {
    /// The reason in the system's words. `localizedDescription` would need all of Foundation, and so ICU's data.
    package static func text(_ error: any Error) -> String {
        guard let fileError: CocoaError = error as? CocoaError else { return "\(error)" }
        if let cause: POSIXError = fileError.underlying as? POSIXError {
            return systemErrorDescription(cause.code.rawValue)
        }
        return switch fileError.code {
        case .fileNoSuchFile, .fileReadNoSuchFile: "no such file or directory"
        case .fileReadNoPermission, .fileWriteNoPermission: "permission denied"
        case .fileReadInvalidFileName, .fileWriteInvalidFileName: "invalid file name"
        case .fileReadTooLarge: "file too large"
        case .fileWriteFileExists: "file exists"
        case .fileWriteOutOfSpace: "no space left on device"
        case .fileWriteVolumeReadOnly: "read-only file system"
        default: "file error \(fileError.code.rawValue)"
        }
    }
}
