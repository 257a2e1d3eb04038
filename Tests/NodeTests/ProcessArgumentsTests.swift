import Testing

@testable import DunlinClientCommands

@Suite("The arguments of the process")
struct ProcessArgumentsTests {
    private static let given = ["/usr/bin/node", "--password-file", "passwords"]

    @Test("the Swift runtime's command-line arguments are used if the kernel reports the same arguments or none")
    func usual() {
        #expect(ProcessArguments.choose(runtime: Self.given, kernel: Self.given) == Self.given)
        #expect(ProcessArguments.choose(runtime: Self.given, kernel: []) == Self.given)
        #expect(ProcessArguments.choose(runtime: ["node"], kernel: ["node"]) == ["node"])
    }

    @Test("the kernel's command line is used if the Swift runtime's arguments are empty or are environment variables")
    func moved() {
        #expect(ProcessArguments.choose(runtime: [], kernel: Self.given) == Self.given)
        #expect(ProcessArguments.choose(runtime: ["HOME=/root", "LANG=C"], kernel: Self.given) == Self.given)
    }

    @Test("an emulator's path at the start of the kernel's command line is not treated as a process argument")
    func emulated() {
        #expect(ProcessArguments.choose(runtime: Self.given, kernel: ["/run/emulator"] + Self.given) == Self.given)
    }

    @Test("command-line arguments are unknown if the Swift runtime and the kernel disagree or both report none")
    func unknown() {
        #expect(ProcessArguments.choose(runtime: [], kernel: []) == nil)
        #expect(ProcessArguments.choose(runtime: Self.given, kernel: ["a title"]) == nil)
    }

    @Test("the kernel's command line is split correctly even if arguments are empty, very long or invalid UTF-8")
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
