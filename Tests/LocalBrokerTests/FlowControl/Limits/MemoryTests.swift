import NIOCore
import Testing

@testable import LocalBroker

@Suite("When memory is short")
struct MemoryGovernorTests {
    private let start = NIODeadline.uptimeNanoseconds(0)

    /// Passes the samples to the governor one second apart, and returns its directives.
    private func directives(_ governor: inout MemoryGovernor, _ samples: [Int]) -> [MemoryGovernor.Directive] {
        samples.enumerated().map { second, bytes in
            governor.onSample(residentBytes: bytes, now: self.start + .seconds(Int64(second)))
        }
    }

    @Test("above 7/8 of the memory high-water mark, the pressure level rises to its maximum unless usage is falling")
    func rise() {
        var governor = MemoryGovernor(markBytes: 1000)
        #expect(self.directives(&governor, [875, 876, 5000, 4999, 4999]).map(\.level) == [0, 8, 16, 16, 24])
        _ = self.directives(&governor, Array(repeating: 5000, count: 20))
        #expect(governor.level == MemoryGovernor.levelMax)
    }

    @Test(
        "the memory pressure level falls slowly when usage is below 3/4 of the high-water mark, and faster below half"
    )
    func fall() {
        var governor = MemoryGovernor(markBytes: 1000)
        let levels = self.directives(&governor, [1001, 875, 750, 749, 500, 800, 499, 499, 0, 0]).map(\.level)
        #expect(levels == [8, 8, 8, 7, 6, 6, 4, 2, 0, 0])
        _ = self.directives(&governor, [1001])
        for milliseconds in [0, 500, 999] as [Int64] {
            #expect(
                governor.onSample(residentBytes: 0, now: self.start + .milliseconds(milliseconds)).level == 8
            )
        }
    }

    @Test("new clients are refused when memory usage nears the high-water mark, and accepted again below 29/32 of it")
    func refusal() {
        var governor = MemoryGovernor(markBytes: 1000)
        let refuses = self.directives(&governor, [900, 938, 939, 920, 907, 906, 938, 1001]).map(\.refuses)
        #expect(refuses == [false, false, true, true, true, false, false, true])
    }

    @Test("the start and the end of a period of memory pressure are each reported once")
    func changes() {
        var governor = MemoryGovernor(markBytes: 1000)
        let changes = self.directives(&governor, [500, 876, 1001, 870, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1001]).map(\.change)
        #expect(changes.prefix(2) == [.none, .entered])
        #expect(changes.filter { $0 != .none } == [.entered, .left, .entered])
        #expect(changes.last == .entered)
    }

    @Test("memory usage is sampled more often near the high-water mark, and at least every second")
    func interval() {
        var governor = MemoryGovernor(markBytes: 2000 << 20)
        let next = [10, 1250, 1745, 2001, 10].map {
            governor.onSample(residentBytes: $0 << 20, now: self.start).nextSample
        }
        let watchful = MemoryGovernor.watchfulInterval
        #expect(next == [.seconds(1), .milliseconds(500), watchful, watchful, .seconds(1)])
    }

    @Test("under lasting memory pressure, the allocator is occasionally asked to release free memory")
    func trims() {
        var governor = MemoryGovernor(markBytes: 1000)
        let requested = self.directives(&governor, Array(repeating: 876, count: 15) + [875]).map(\.trims)
        #expect(requested == (0..<16).map { $0 == 4 || $0 == 14 })
    }

    @Test("a client's queue limit halves with every four levels of memory pressure, down to a minimum size")
    func limits() {
        var limits = ShardLimits(.test())
        let floor = ShardLimits.floorBytes
        let allowed = [0, 1, 4, 5, 16, MemoryGovernor.levelMax, 0].map { level in
            limits.setMemory(level: level, refusesClients: false)
            return limits.queuedBytesMax
        }
        let mebibytes = [64, 54, 32, 27, 4].map { $0 << 20 }
        #expect(allowed == mebibytes + [floor, mebibytes[0]])
        var small = ShardLimits(.test { $0.maximumQueuedBytes = 1000 })
        small.setMemory(level: 20, refusesClients: true)
        #expect(small.queuedBytesMax == 1000 && small.refusesClients)
    }
}

@Suite("The process's memory usage and limit")
struct ProcessMemoryTests {
    @Test("the memory limit is looked up in the process's cgroup and all its ancestors, in cgroup v1 and v2")
    func files() {
        let text = "9:name=systemd:/\n5:cpu,memory:/a\n0::/b/c\nnonsense\n"
        #expect(
            ProcessMemory.limitFiles(cgroups: text) == [
                "/sys/fs/cgroup/memory/memory.limit_in_bytes",
                "/sys/fs/cgroup/memory/a/memory.limit_in_bytes",
                "/sys/fs/cgroup/memory.max",
                "/sys/fs/cgroup/memory.high",
                "/sys/fs/cgroup/b/memory.max",
                "/sys/fs/cgroup/b/memory.high",
                "/sys/fs/cgroup/b/c/memory.max",
                "/sys/fs/cgroup/b/c/memory.high",
            ]
        )
    }

    @Test(
        "a memory.high below memory.max is the limit, whether it is set on the process's cgroup or on an ancestor",
        arguments: ["", "/site.slice", "/site.slice/dunlin.service"]
    )
    func high(group: String) {
        let files: [String: String] = [
            "/proc/self/cgroup": "0::/site.slice/dunlin.service\n",
            "/sys/fs/cgroup/site.slice/dunlin.service/memory.max": "2000\n",
            "/sys/fs/cgroup\(group)/memory.high": "1000\n",
        ]
        #expect(ProcessMemory.groupLimitBytes { files[$0] } == 1000)
    }

    @Test(
        "the limit of a hidden parent cgroup is found",
        arguments: [
            ("/proc/meminfo", "MemTotal:       2048 kB\nMemFree:        1 kB\n"),
            ("/sys/fs/cgroup/memory/memory.stat", "cache 1\nhierarchical_memory_limit 2097152\n"),
        ]
    )
    func hiddenParent(path: String, text: String) {
        #expect(ProcessMemory.groupLimitBytes { $0 == path ? text : nil } == 2 << 20)
    }

    @Test(
        "a cgroup memory limit of max, 0 or a huge number counts as no limit",
        arguments: [("max\n", nil), ("1048576\n", 1_048_576), ("9223372036854771712\n", nil), ("0\n", nil), ("", nil)]
    )
    func limit(text: String, bytes: Int?) {
        #expect(ProcessMemory.limit(in: text) == bytes)
    }

    @Test("the memory high-water mark can be set in bytes, set as a fraction of the memory limit, or turned off")
    func mark() {
        #expect(BrokerConfiguration.MemoryMark.off.bytes(ofLimit: 1000) == nil)
        #expect(BrokerConfiguration.MemoryMark.bytes(77).bytes(ofLimit: nil) == 77)
        #expect(BrokerConfiguration.MemoryMark.share(0.8).bytes(ofLimit: 1000) == 800)
        #expect(BrokerConfiguration.MemoryMark.share(0.8).bytes(ofLimit: nil) == nil)
    }

    #if os(Linux)
    @Test("on Linux, the process's resident memory size and memory limit can be read")
    func real() throws {
        let resident = try #require(ProcessMemory.residentBytes())
        let limit = try #require(ProcessMemory.limitBytes())
        #expect(resident > 1 << 20)
        #expect(limit > resident)
        ProcessMemory.trim()
    }
    #endif
}
