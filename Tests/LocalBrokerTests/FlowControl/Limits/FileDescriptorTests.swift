import Testing

@testable import LocalBroker

@Suite("The limit on open files")
struct FileDescriptorTests {
    @Test("raising the file descriptor limit never lowers it, and the connection limit stays below it")
    func raise() {
        let before = FileDescriptors.limit ?? .max
        FileDescriptors.raiseLimit()
        let limit = FileDescriptors.limit ?? .max
        #expect(limit >= before)
        let connections = Admission(.test()).connectionsMax
        #expect(connections > 0 && (connections < limit || limit == .max))
    }
}
