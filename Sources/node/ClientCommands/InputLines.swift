import NIOCore
import NIOPosix
import Protocol
import Synchronization

/// Turns each line of standard input, without its newline, into a message. Each read yields one batch.
struct InputLines: AsyncSequence {
    typealias Element = [Message]
    typealias Failure = Never

    /// The template for the messages. Its payload is not used.
    var message: Message
    let failure: ReadFailure = ReadFailure()

    /// The error that has ended the input, if any.
    final class ReadFailure: Sendable {
        let error: Mutex<(any Error)?> = Mutex(nil)
    }

    struct AsyncIterator: AsyncIteratorProtocol {
        private let message: Message
        private let failure: ReadFailure
        /// The start of an incomplete line.
        private var rest = ByteBuffer()
        private var isOver = false

        fileprivate init(_ lines: InputLines) {
            (self.message, self.failure) = (lines.message, lines.failure)
        }

        mutating func next() async -> [Message]? {
            while !self.isOver {
                guard let input: ByteBuffer = await self.read() else { return nil }
                // A line that is too long for MQTT ends the input, and the client refuses it.
                self.isOver = input.readableBytes == 0 || self.rest.readableBytes > PayloadArguments.bytesMax
                let messages = self.isOver ? self.last() : self.lines(of: input)
                if !messages.isEmpty { return messages }
            }
            return nil
        }

        private mutating func lines(of input: ByteBuffer) -> [Message] {
            var input = input
            var messages: [Message] = []
            while let end = input.readableBytesView.firstIndex(of: UInt8(ascii: "\n")) {
                let line = input.readSlice(length: end - input.readerIndex) ?? ByteBuffer()
                input.moveReaderIndex(forwardBy: 1)
                messages.append(self.message(self.taken(line)))
            }
            self.rest.writeImmutableBuffer(input)
            return messages
        }

        /// Joins the end of a line to its start from earlier reads.
        private mutating func taken(_ line: ByteBuffer) -> ByteBuffer {
            guard self.rest.readableBytes > 0 else { return line }
            defer { self.rest = ByteBuffer() }
            self.rest.writeImmutableBuffer(line)
            return self.rest
        }

        /// The message for a last line without a newline, if there is one.
        private func last() -> [Message] {
            self.rest.readableBytes > 0 ? [self.message(self.rest)] : []
        }

        private func message(_ payload: ByteBuffer) -> Message {
            var message = self.message
            message.payload = payload
            return message
        }

        /// - Returns: an empty buffer at the end of the input; nil after an error.
        private func read() async -> ByteBuffer? {
            do {
                // Reading blocks, so it must not occupy a thread that the client needs.
                return try await NIOThreadPool.singleton.runIfActive { try StandardInput.read() }
            } catch {
                self.failure.error.withLock { $0 = error }
                return nil
            }
        }
    }

    func makeAsyncIterator() -> AsyncIterator { AsyncIterator(self) }
}
