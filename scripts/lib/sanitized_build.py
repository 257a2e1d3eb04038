"""Builds the node and the Swift tests with a sanitizer, for `scripts/test --sanitize` and `scripts/fuzz`.

Dunlin and the libraries that share its buffers and threads are recompiled. All other object files come from the test
build, which must be up to date. This takes a fraction of the time that `swift build --sanitize` needs.
"""

import hashlib
import json
import os
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

ROOT: Path = Path(__file__).resolve().parents[2]
TEST_BUILD: Path = ROOT / ".build/test/release"
CORES: int = len(os.sched_getaffinity(0))
# The main module that SwiftPM generates for the tests.
RUNNER: str = "dunlinPackageTests"
LIBRARIES: set[str] = {"Atomics", "NIOConcurrencyHelpers", "NIOCore", "NIOPosix", "NIOSSL", "TestSupport"}
# With AddressSanitizer, these modules also report their coverage, so that the fuzzer can use the same object files.
PARSERS: set[str] = {"DunlinAuth", "DunlinClusterCore", "DunlinCompression", "DunlinStorage", "Gossip", "LocalBroker"}
PARSERS |= {"Protocol"}
# Unoptimized code reads raw buffers by calling the standard library, where no sanitizer sees the access.
OPTIMIZED: set[str] = PARSERS | {"Cluster", "NIOCore"}
RUNTIME_SYMBOLS: dict[str, bytes] = {"address": b"__asan_init", "thread": b"__tsan_init"}
# The runtime functions that Tests/Sanitizers/SANITIZER.c replaces.
WRAPPED_FUNCTIONS: dict[str, list[str]] = {
    "address": ["$sSWys5UInt8VSicig", "$sSwys5UInt8VSicis"],
    "thread": [
        "$s15Synchronization12_MutexHandleV9_lockSlowyys6UInt32VF",
        "$s15Synchronization12_MutexHandleV11_unlockSlowyyF",
        "swift_continuation_await",
        "swift_task_dealloc",
        "__tsan_external_write",
    ],
}

# A module's entry in SwiftPM's build description.
Module = dict[str, Any]


class SanitizedBuild:
    """The object files and programs in .build/SANITIZER."""

    def __init__(self, sanitizer: str) -> None:
        self.sanitizer: str = sanitizer
        self.directory: Path = ROOT / ".build" / sanitizer
        self.directory.mkdir(exist_ok=True)
        commands: dict[str, Module] = json.loads((TEST_BUILD / "description.json").read_text())["swiftCommands"]
        self.modules: dict[str, Module] = {module["moduleName"]: module for module in commands.values()}
        self._compiler: Path = Path(self.modules[RUNNER]["executable"])

    def objects(self, product: str) -> list[str]:
        """The product's object files. Instrumented ones come first, so that their copies of inline functions win."""
        linked: list[str] = shlex.split((TEST_BUILD / f"{product}.product/Objects.LinkFileList").read_text())
        modules: list[Module] = [
            module
            for name, module in self.modules.items()
            if (name in LIBRARIES or Path(module["sources"][0]).is_relative_to(ROOT / "Sources"))
            and module["objects"][0] in linked
        ]
        modules.sort(key=lambda module: len(module["sources"]), reverse=True)
        replaced: set[str] = {path for module in modules for path in module["objects"]}
        with ThreadPoolExecutor(CORES) as pool:
            return [*pool.map(self.compile, modules), *(path for path in linked if path not in replaced)]

    def compile(self, module: Module) -> str:
        """Compiles a module into one object file, with the options of the test build but none of its output paths."""
        name: str = module["moduleName"]
        dropped: set[str] = {"-incremental", "-enable-batch-mode", "-no-whole-module-optimization", "-parseable-output"}
        dropped |= {"-serialize-diagnostics", "-emit-objc-header", "-enable-default-cmo"}
        with_value: set[str] = {"-emit-objc-header-path", "-index-store-path", "-module-cache-path", "-num-threads"}
        command: list[str] = [str(self._compiler), "-module-name", name, "-I", module["importPath"]]
        options: list[str] = list(module["otherArguments"])
        while options:
            option: str = options.pop(0)
            if option in with_value:
                options.pop(0)
            elif option not in dropped:
                command.append(option)
        command += ["-module-cache-path", str(self.directory / "ModuleCache"), "-whole-module-optimization"]
        command += ["-gline-tables-only", self._option(has_fuzzer=name in PARSERS and self.sanitizer == "address")]
        if name in OPTIMIZED:
            command += ["-O", "-assert-config", "Debug"]
        if module["isLibrary"]:
            command.append("-parse-as-library")
        command += ["-c", *module["sources"]]
        output: str = self._make(f"{name}.o", module["sources"] + module["objects"], command)
        if RUNTIME_SYMBOLS[self.sanitizer] not in Path(output).read_bytes():
            sys.exit(f"error: {output} is not instrumented; check the options: {shlex.join(command)}")
        return output

    def _option(self, has_fuzzer: bool) -> str:
        """The compiler instruments code only for the last -sanitize option, so there must be just one."""
        return f"-sanitize={self.sanitizer}{',fuzzer' if has_fuzzer else ''}"

    def link(self, name: str, objects: list[str], *options: str, has_fuzzer: bool = False) -> str:
        command: list[str] = [str(self._compiler), self._option(has_fuzzer), "-use-ld=lld", *options]
        source: str = str(ROOT / f"Tests/Sanitizers/{self.sanitizer}.c")
        clang: list[str] = [str(self._compiler.resolve().with_name("clang")), "-fPIC", "-c", source]
        if self.sanitizer == "address":
            clang.append("-fsanitize=address")
        objects = [*objects, self._make("runtime.o", [source], clang)]
        for function in WRAPPED_FUNCTIONS[self.sanitizer]:
            command += ["-Xlinker", f"--wrap={function}"]
        listing: Path = self.directory / f"{name}.objects"
        listing.write_text("\n".join(map(shlex.quote, objects)))
        return self._make(name, objects, [*command, f"@{listing}", "-lzstd", "-lyaml", "-lstdc++"])

    def _make(self, name: str, inputs: list[str], command: list[str]) -> str:
        """Runs a compiler command unless it has already run with the same inputs."""
        output: Path = self.directory / name
        stamp: Path = self.directory / f"{name}.digest"
        digest = hashlib.sha256(shlex.join(command).encode())
        for path in inputs:
            digest.update(Path(path).read_bytes())
        if not (output.exists() and stamp.exists() and stamp.read_text() == digest.hexdigest()):
            print(f"Building {name}\n", end="", flush=True)
            stamp.unlink(missing_ok=True)
            if subprocess.run([*command, "-o", output], cwd=self.directory).returncode != 0:
                sys.exit(f"error: cannot build {output}")
            stamp.write_text(digest.hexdigest())
        return str(output)


def main(sanitizer: str) -> None:
    build = SanitizedBuild(sanitizer)
    build.link(f"{RUNNER}.xctest", build.objects(RUNNER))
    # SwiftPM renames an executable's entry point so that tests can link its module.
    build.link("node", build.objects("node"), "-Xlinker", "--defsym=main=node_main")


if __name__ == "__main__":
    main(sys.argv[1])
