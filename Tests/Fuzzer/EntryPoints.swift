// The functions that libFuzzer calls. `scripts/fuzz` compiles this file, because SwiftPM does not let an executable
// depend on test modules.

import TestSupport

@testable import BridgeTests
@testable import ClusterTests
@testable import GossipTests
@testable import LocalBrokerTests
@testable import ProtocolTests

private let target: any FuzzTarget.Type =
    switch TestEnvironment.text("DUNLIN_FUZZ_TARGET") {
    case "mqtt": MQTTFuzzTarget.self
    case "link": LinkFuzzTarget.self
    case "session": SessionFuzzTarget.self
    case "gossip": GossipFuzzTarget.self
    case "proxy": ProxyFuzzTarget.self
    case "stream": StreamFuzzTarget.self
    case "changelog": ChangeLogFuzzTarget.self
    case "directory": DirectoryFuzzTarget.self
    default: fatalError("DUNLIN_FUZZ_TARGET does not name a target; run this program with scripts/fuzz")
    }

/// Called before libFuzzer reads the corpus.
@_cdecl("LLVMFuzzerInitialize")
public func initialize(_ argumentCount: OpaquePointer?, _ arguments: OpaquePointer?) -> CInt {
    guard let directory = TestEnvironment.text("DUNLIN_FUZZ_CORPUS") else { return 0 }
    do {
        try target.writeCorpus(to: directory)
    } catch {
        fatalError("cannot write the seeds: \(error)")
    }
    return 0
}

@_cdecl("LLVMFuzzerTestOneInput")
public func testOneInput(_ start: UnsafeRawPointer?, _ count: Int) -> CInt {
    do {
        // libFuzzer keeps the bytes valid for the duration of this call.
        _ = try target.run([UInt8](UnsafeRawBufferPointer(start: start, count: count)))
    } catch {
        fatalError("\(error)")
    }
    return 0
}
