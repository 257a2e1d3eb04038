import NIOCore
import NIOPosix
import Protocol
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Turns each line of standard input, without its newline, into a message. Each read yields one batch.
struct InputLines: AsyncSequence {
    typealias Element = [Message]
    typealias Failure = Never

    /// The template for the messages. Its payload is not used.
    var message: Message

    struct AsyncIterator: AsyncIteratorProtocol {
        private static let readBytes = 64 * 1024

        fileprivate let message: Message
        /// The start of an incomplete line.
        private var rest = ByteBuffer()
        private var isOver = false

        fileprivate init(_ message: Message) {
            self.message = message
        }

        mutating func next() async -> [Message]? {
            while !self.isOver {
                let input = await self.read()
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

        /// - Returns: an empty buffer at the end of the input.
        private func read() async -> ByteBuffer {
            // Reading blocks, so it must not occupy a thread that the client needs.
            let bytes = try? await NIOThreadPool.singleton.runIfActive {
                var bytes = ByteBuffer()
                bytes.writeWithUnsafeMutableBytes(minimumWritableBytes: Self.readBytes) {
                    Swift.max(0, Platform.read(STDIN_FILENO, $0.baseAddress, Self.readBytes))
                }
                return bytes
            }
            return bytes ?? ByteBuffer()
        }
    }

    func makeAsyncIterator() -> AsyncIterator { AsyncIterator(self.message) }
}
