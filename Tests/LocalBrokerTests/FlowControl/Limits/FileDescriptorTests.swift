import Testing

@testable import LocalBroker

@Suite("The limit on open files")
struct FileDescriptorTests {
    @Test("the broker never lowers its file descriptor limit, and allows fewer connections than that limit")
    func raise() {
        let before = FileDescriptors.limit ?? .max
        FileDescriptors.raiseLimit()
        let limit = FileDescriptors.limit ?? .max
        #expect(limit >= before)
        let connections = Admission(.test()).connectionsMax
        #expect(connections > 0 && (connections < limit || limit == .max))
    }
}
