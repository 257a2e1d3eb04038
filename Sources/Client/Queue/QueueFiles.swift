import DunlinFiles
import NIOCore
import Support
import Synchronization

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

/// The files of a queue, in their own directory. The methods block, so they must not run on an event loop.
final class QueueFiles: Sendable {
    private struct State {
        /// The directory's file descriptor, which stays open and locked while the queue is in use.
        var lock: Int32
        var file: UInt64 = 0
        var descriptor: Int32 = -1
        /// The number of valid bytes in the current file.
        var length = 0
        /// The number of the oldest file that may still exist.
        var first: UInt64
    }

    private let directory: String
    private let state: Mutex<State>

    // MARK: Opening

    /// Opens or creates the directory, and reads the state that an earlier process left.
    ///
    /// - Throws: an error that describes why the directory cannot be used.
    static func open(
        _ directory: String,
        clientID: String,
        clockOffset: Int64
    ) throws(MQTTError) -> (QueueFiles, QueueContents) {
        do {
            try FileManager.default.createDirectory(
                atPath: directory,
                withIntermediateDirectories: true,
                attributes: [.posixPermissions: 0o700]
            )
        } catch {
            throw Self.error("cannot create the queue directory \(directory): \(FileFailure.text(error))")
        }
        let lock = Platform.open(directory, O_RDONLY | O_CLOEXEC, 0)
        guard lock >= 0 else { throw Self.error("cannot open the queue directory \(directory): \(Self.reason)") }
        do throws(MQTTError) {
            do throws(SystemCallError) {
                try FileLock.acquireNow(lock, mode: .exclusive)
            } catch {
                throw Self.error("the queue directory \(directory) is in use; use a separate directory for each client")
            }
            var files: [(number: UInt64, bytes: ByteBuffer)] = []
            for number in try Self.numbers(in: directory) {
                files.append((number, try Self.read(Self.path(directory, number))))
            }
            let contents = try QueueContents(files, clientID: clientID, clockOffset: clockOffset)
            return (QueueFiles(directory, lock: lock, first: files.first?.number ?? 1), contents)
        } catch {
            close(lock)
            throw error
        }
    }

    private init(_ directory: String, lock: Int32, first: UInt64) {
        self.directory = directory
        self.state = Mutex(State(lock: lock, first: first))
    }

    deinit { self.end() }

    /// Closes the files and unlocks the directory.
    func end() {
        self.state.withLock { state in
            for descriptor in [state.descriptor, state.lock] where descriptor >= 0 { close(descriptor) }
            (state.descriptor, state.lock) = (-1, -1)
        }
    }

    private static func path(_ directory: String, _ number: UInt64) -> String { "\(directory)/\(number).queue" }

    private static func numbers(in directory: String) throws(MQTTError) -> [UInt64] {
        do {
            return try FileManager.default.contentsOfDirectory(atPath: directory)
                .compactMap { $0.hasSuffix(".queue") ? UInt64($0.dropLast(6)) : nil }.sorted()
        } catch {
            throw Self.error("cannot read the queue directory \(directory): \(FileFailure.text(error))")
        }
    }

    private static func read(_ path: String) throws(MQTTError) -> ByteBuffer {
        do {
            return ByteBuffer(bytes: try Data(contentsOf: URL(fileURLWithPath: path)))
        } catch {
            throw Self.error("cannot read the queue file \(path): \(FileFailure.text(error))")
        }
    }

    private static func error(_ text: String) -> MQTTError { MQTTError(.invalidConfiguration, text) }

    private static var reason: String { String(cString: strerror(errno)) }

    // MARK: Writing

    /// Why a batch could not be written. The write can be retried.
    struct Failure: Error, CustomStringConvertible {
        let description: String
    }

    /// Returns when the batch is on the disk.
    func write(_ batch: QueueLog.Batch) throws(Failure) {
        try self.state.withLock { state throws(Failure) in
            if state.file != batch.file { try self.begin(batch.file, &state) }
            do throws(SystemCallError) {
                try DurableFile.writeAll(batch.bytes.readableBytesView, to: state.descriptor, at: state.length)
                try DurableFile.sync(state.descriptor)
            } catch {
                throw Failure(description: error.description)
            }
            state.length += batch.bytes.readableBytes
            while state.first < batch.firstNeeded {
                unlink(Self.path(self.directory, state.first))
                state.first += 1
            }
        }
    }

    private func begin(_ file: UInt64, _ state: inout State) throws(Failure) {
        let path = Self.path(self.directory, file)
        // Truncate anything that an earlier, failed attempt left in the file.
        let descriptor = Platform.open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw Failure(description: "\(path): \(Self.reason)") }
        // Sync the directory, so that the new file survives a power loss. Some file systems do not support that.
        try? DurableFile.sync(state.lock)
        if state.descriptor >= 0 { close(state.descriptor) }
        (state.file, state.descriptor, state.length) = (file, descriptor, 0)
    }
}

/// Wraps the system's variadic `open`.
private enum Platform {
    static func open(_ path: String, _ flags: Int32, _ mode: mode_t) -> Int32 {
        #if canImport(Glibc)
        Glibc.open(path, flags, mode)
        #else
        Darwin.open(path, flags, mode)
        #endif
    }
}
