import Testing

@testable import DunlinClientCommands

@Suite("The arguments of the process")
struct ProcessArgumentsTests {
    private static let given = ["/usr/bin/node", "--password-file", "passwords"]

    @Test("what the runtime and the kernel agree on is taken, and so is what the runtime alone knows")
    func usual() {
        #expect(ProcessArguments.choose(runtime: Self.given, kernel: Self.given) == Self.given)
        #expect(ProcessArguments.choose(runtime: Self.given, kernel: []) == Self.given)
        #expect(ProcessArguments.choose(runtime: ["node"], kernel: ["node"]) == ["node"])
    }

    @Test("where the runtime finds none, or the environment, the kernel's are taken")
    func moved() {
        #expect(ProcessArguments.choose(runtime: [], kernel: Self.given) == Self.given)
        #expect(ProcessArguments.choose(runtime: ["HOME=/root", "LANG=C"], kernel: Self.given) == Self.given)
    }

    @Test("words that an emulator puts in front are none")
    func emulated() {
        #expect(ProcessArguments.choose(runtime: Self.given, kernel: ["/run/emulator"] + Self.given) == Self.given)
    }

    @Test("what cannot be told is not guessed")
    func unknown() {
        #expect(ProcessArguments.choose(runtime: [], kernel: []) == nil)
        #expect(ProcessArguments.choose(runtime: Self.given, kernel: ["a title"]) == nil)
    }

    @Test("words may be empty, long, or no text")
    func words() {
        #expect(ProcessArguments.words([]).isEmpty)
        #expect(ProcessArguments.words(Array("node\0".utf8)) == ["node"])
        #expect(ProcessArguments.words(Array("node\0\0--x\0\0".utf8)) == ["node", "", "--x", ""])
        #expect(ProcessArguments.words(Array("no end".utf8)) == ["no end"])
        #expect(ProcessArguments.words([0x61, 0xff, 0, 0x62, 0]) == ["a\u{fffd}", "b"])
        let long = String(repeating: "x", count: 200_000)
        #expect(ProcessArguments.words(Array("node\0\(long)\0".utf8)) == ["node", long])
    }
}
