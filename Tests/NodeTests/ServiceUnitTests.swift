import Testing

@testable import node

@Suite("The files of a systemd service")
struct ServiceUnitTests {
    @Test(
        "an environment file is read as systemd reads it",
        arguments: [
            ("A=1", "1"), ("  A = a b  \r\n", "a b"), ("A=", ""), ("A=1\nA=2", "2"), ("A=a#b", "a#b"),
            ("A='a \\ \"b'", "a \\ \"b"), ("A=\"a \\\" \\n\"", "a \" \\n"), ("A=a'b'", "a'b'"),
            ("A=a\\\nb", "ab"), ("A='a\nb'", "a\nb"), ("#A=2\n;A=3\nno assignment\nA=1", "1"), ("A='open", "open"),
        ]
    )
    func environmentFile(text: String, value: String) {
        #expect(ServiceUnit.variables(inFile: text) == ["A": value])
    }

    @Test("systemd drop-in files add to a unit's settings, and an empty value resets a setting")
    func dropIns() {
        var unit = ServiceUnit()
        unit.apply("[Service]\nExecStart=/a\nEnvironment=A=1\nEnvironmentFile=-/a\n[Install]\nEnvironment=B=2")
        unit.apply(
            "[Service]\nEnvironment=\"C=c d\" D=80%%\nEnvironmentFile=/b\nExecStart=\nExecStart=+/b \\\n# c\n -x"
        )
        #expect(unit.variables == ["A": "1", "C": "c d", "D": "80%"])
        #expect(unit.environmentFiles == ["-/a", "/b"] && unit.command == ["/b", "-x"])
        unit.apply("[Service]\nEnvironment=\nEnvironmentFile=")
        #expect(unit.variables.isEmpty && unit.environmentFiles.isEmpty)
    }
}
