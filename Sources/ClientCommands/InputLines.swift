import NIOCore
import NIOPosix
import Protocol
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A message for each line of standard input, without its end; as many at a time as can be read at once.
struct InputLines: AsyncSequence {
    typealias Element = [Message]
    typealias Failure = Never

    /// What all of them have in common; its payload is not used.
    var message: Message

    struct AsyncIterator: AsyncIteratorProtocol {
        private static let readBytes = 64 * 1024

        fileprivate let message: Message
        /// The beginning of a line whose end has not come.
        private var rest = ByteBuffer()
        private var isOver = false

        fileprivate init(_ message: Message) {
            self.message = message
        }

        mutating func next() async -> [Message]? {
            while !self.isOver {
                let input = await self.read()
                self.isOver = input.readableBytes == 0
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

        /// A line with what has come of it before.
        private mutating func taken(_ line: ByteBuffer) -> ByteBuffer {
            guard self.rest.readableBytes > 0 else { return line }
            defer { self.rest = ByteBuffer() }
            self.rest.writeImmutableBuffer(line)
            return self.rest
        }

        /// A last line may have no end.
        private func last() -> [Message] {
            self.rest.readableBytes > 0 ? [self.message(self.rest)] : []
        }

        private func message(_ payload: ByteBuffer) -> Message {
            var message = self.message
            message.payload = payload
            return message
        }

        /// - Returns: nothing after the end.
        private func read() async -> ByteBuffer {
            // On a thread that may wait: the client needs the others.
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
