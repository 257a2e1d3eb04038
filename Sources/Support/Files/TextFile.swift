#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Reads small files and single lines as text.
package enum TextFile {
    package enum Failure: Error, CustomStringConvertible {
        case system(String)
        case tooLarge(bytesMax: Int)
        case wrong(AccessFileError)

        package var description: String {
            switch self {
            case .system(let reason): reason
            case .tooLarge(let bytesMax): "the file is larger than \(bytesMax) bytes"
            case .wrong(let error): error.description
            }
        }

        /// The system's last error.
        package static var last: Failure { .system(String(cString: strerror(errno))) }
    }

    /// Reads a file or another finite input, such as a pipe.
    package static func read(_ path: String, bytesMax: Int) throws(Failure) -> String {
        do throws(AccessFileError) {
            return try FileContents.readText(path, bytesMax: bytesMax)
        } catch {
            throw .wrong(error)
        }
    }

    /// Reads the next line of an open file, without its line ending. It reads no further, because later input may be
    /// meant for another process or arrive late.
    package static func readLine(descriptor: Int32, bytesMax: Int) throws(Failure) -> String {
        var line: [UInt8] = []
        var byte: UInt8 = 0
        while !Self.isComplete(line) {
            let count = Self.read(descriptor, &byte, 1)
            if count < 0, errno == EINTR { continue }
            guard count >= 0 else { throw .last }
            guard count > 0 else { break }
            line.append(byte)
            guard line.count <= bytesMax || Self.isComplete(line) else { throw .tooLarge(bytesMax: bytesMax) }
        }
        var text: String
        do throws(AccessFileError) {
            text = try FileText.decode(line)
        } catch {
            throw .wrong(error)
        }
        if let last = text.last, ["\n", "\r\n", "\r"].contains(last) { text.removeLast() }
        return text
    }

    /// Whether a line is complete. In UTF-16 a line end has two bytes.
    private static func isComplete(_ line: [UInt8]) -> Bool {
        switch line.prefix(2) {
        case [0xFF, 0xFE]: line.count.isMultiple(of: 2) && line.suffix(2) == [0x0A, 0]
        case [0xFE, 0xFF]: line.count.isMultiple(of: 2) && line.suffix(2) == [0, 0x0A]
        default: line.last == 0x0A
        }
    }

    /// Calls the system's `read`, which this type's own `read` methods shadow.
    private static func read(_ descriptor: Int32, _ bytes: UnsafeMutableRawPointer, _ count: Int) -> Int {
        #if canImport(Glibc)
        Glibc.read(descriptor, bytes, count)
        #else
        Darwin.read(descriptor, bytes, count)
        #endif
    }
}
