import Testing

@testable import LocalBroker

@Suite("The cores that the process may use")
struct ProcessorCoresTests {
    @Test("the number of usable cores is the minimum of the cgroup CPU quotas and the cores in the CPU affinity mask")
    func count() {
        #expect(ProcessorCores.count(allowed: 8, quotas: []) == 8)
        #expect(ProcessorCores.count(allowed: 8, quotas: [6, 2, 4]) == 2)
        #expect(ProcessorCores.count(allowed: 1, quotas: [6]) == 1)
    }

    @Test(
        "a cgroup CPU quota is rounded down to whole cores, with a minimum of one core",
        arguments: [
            ("400000 100000\n", 4), ("250000 100000\n", 2), ("50000 100000\n", 1), ("20000 1000\n", 20),
            // cgroup v1 has the two numbers in separate files.
            ("300000\n 100000\n", 3),
            ("max 100000\n", nil), ("-1\n 100000\n", nil), ("100000\n", nil), ("100000 0\n", nil), ("", nil),
            ("99999999999999999999 1", nil),
        ]
    )
    func quota(text: String, cores: Int?) {
        #expect(ProcessorCores.cores(quota: text) == cores)
    }

    @Test(
        "the cores in Cpus_allowed_list are counted, and a malformed list gives no count",
        arguments: [("0-3", 4), ("1", 1), ("0-3,8,10-11", 7), ("3-0", nil), ("x", nil), ("", nil), ("0-99999999", nil)]
    )
    func affinity(list: String, cores: Int?) {
        let status = "Name:\tnode\nCpus_allowed:\tff\nCpus_allowed_list:\t\(list)\nMems_allowed_list:\t0\n"
        #expect(ProcessorCores.allowed(status: status) == cores)
    }

    @Test("the CPU quota is looked up in the process's cgroup and all its ancestors, in cgroup v1 and v2")
    func files() {
        let text = "3:cpu,cpuacct:/a\n0::/system.slice/dunlin.service\n"
        let files = ControlGroups.files(
            cgroups: text,
            controller: "cpu",
            first: "cpu.cfs_quota_us",
            second: "cpu.max"
        )
        #expect(
            files == [
                "/sys/fs/cgroup/cpu/cpu.cfs_quota_us",
                "/sys/fs/cgroup/cpu/a/cpu.cfs_quota_us",
                "/sys/fs/cgroup/cpu.max",
                "/sys/fs/cgroup/system.slice/cpu.max",
                "/sys/fs/cgroup/system.slice/dunlin.service/cpu.max",
            ]
        )
    }
}
