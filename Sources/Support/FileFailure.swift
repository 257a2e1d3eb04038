#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Errors of `FileManager` and `Data`.
package enum FileFailure {
    /// The words of `localizedDescription`, which comes only with all of Foundation, and so with ICU's data.
    package static func text(_ error: any Error) -> String {
        guard let code = (error as? CocoaError)?.code else { return "\(error)" }
        let reason =
            switch code {
            case .fileNoSuchFile, .fileReadNoSuchFile: "The file doesn’t exist."
            case .fileReadNoPermission, .fileWriteNoPermission: "You don’t have permission."
            case .fileReadInvalidFileName, .fileWriteInvalidFileName: "The file name is invalid."
            case .fileReadTooLarge: "The item is too large."
            case .fileWriteFileExists: "A file with the same name already exists."
            case .fileWriteOutOfSpace: "There isn’t enough space."
            case .fileWriteVolumeReadOnly: "The volume is read only."
            default: "(NSCocoaErrorDomain error \(code.rawValue).)"
            }
        return "The operation could not be completed. \(reason)"
    }
}
