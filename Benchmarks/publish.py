#!/usr/bin/env python3
"""Measures the figures that the manual publishes, and rewrites their tables in the manual and the README.

Run it as root on an idle Linux machine, with a release build. It takes about 15 minutes on two cores, and needs
iproute2, OpenSSL with its headers, a C compiler, and optimized builds of nats-server and of mosquitto with TLS.

    Benchmarks/publish.py --nats PATH --mosquitto PATH                    all parts
    Benchmarks/publish.py --nats PATH --mosquitto PATH --parts failover   repeats one part
    Benchmarks/publish.py --nats PATH --mosquitto PATH --parts            only renders the saved results
    Benchmarks/publish.py --nats PATH --mosquitto PATH --trial            checks that every part works

Each part's raw result is saved when the part ends, and a failed part does not stop the others. The pages are rewritten
only if all parts have results from the same binaries and machine. Otherwise the exit status is 1.
"""

import argparse
import hashlib
import json
import os
import platform
import re
import resource
import signal
import subprocess
import sys
import time
import traceback
from pathlib import Path

from cluster import ROOT
from harness.callgrind import executable
from harness.published_parts import PARTS, Setup
from harness.published_tables import Parts, render, rewrite

PAGES: list[str] = ["README.md", "docs/reference/performance.md", "docs/operations/sizing.md"]


def version(*command: str) -> str:
    # mosquitto prints its version only with its help, and then exits with a status other than 0.
    output = subprocess.run(command, capture_output=True, text=True, timeout=60).stdout
    match = re.search(r"\d+\.\d+\.\d+", output)
    return match[0] if match else sys.exit(f"{' '.join(command)} prints no version")


def describe(setup: Setup) -> dict[str, str]:
    """Everything that must be equal for results to appear on one page."""
    model = re.search(r"^model name\s*: (.+)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    digest = hashlib.sha256()
    for binary in (setup.node, setup.nats, setup.mosquitto):
        digest.update(Path(binary).read_bytes())
    return {
        "dunlin": version(setup.node, "--version"),
        "nats": version(setup.nats, "--version"),
        "mosquitto": version(setup.mosquitto, "-h"),
        "binaries": digest.hexdigest(),
        "system": platform.freedesktop_os_release()["PRETTY_NAME"],
        "processor": model[1] if model else platform.machine(),
        "cores": str(len(os.sched_getaffinity(0))),
        "sizes": setup.size("full", "trial"),
    }


def run_part(name: str, setup: Setup, origin: dict[str, str], path: Path) -> None:
    # A part that fails must not leave its previous result to be published.
    path.unlink(missing_ok=True)
    print(f"{name}: started, load average {os.getloadavg()[0]:.1f}", file=sys.stderr, flush=True)
    began = time.monotonic()
    try:
        raw = PARTS[name](setup)
    except (Exception, SystemExit):  # The benchmarks report most failures by exiting.
        traceback.print_exc()
        print(f"{name}: FAILED", file=sys.stderr, flush=True)
        return
    seconds = round(time.monotonic() - began)
    path.write_text(json.dumps({"origin": origin, "seconds": seconds, "raw": raw}, indent=1) + "\n")
    print(f"{name}: saved to {path} after {seconds} s", file=sys.stderr, flush=True)


def load(results: Path, origin: dict[str, str]) -> Parts:
    """The saved results that have this origin."""
    paths = {name: results / f"{name}.json" for name in PARTS}
    saved = {name: json.loads(path.read_text()) for name, path in paths.items() if path.exists()}
    return {name: part["raw"] for name, part in saved.items() if part["origin"] == origin}


def write_pages(blocks: dict[str, str], destination: Path) -> None:
    texts: dict[str, str] = {}
    for page in PAGES:
        try:
            texts[page] = rewrite((ROOT / page).read_text(), blocks)
        except ValueError as error:
            sys.exit(f"{page}: {error}")
    for page, text in texts.items():
        (destination / page).parent.mkdir(parents=True, exist_ok=True)
        (destination / page).write_text(text)
        print(f"wrote {destination / page}")


def prepare_for_network_failures() -> None:
    sys.path.append(str(ROOT / "Tests/EndToEndTests"))
    from support.network import namespaces_possible

    if not namespaces_possible():
        sys.exit("the part 'failover' disconnects a host, which needs root and iproute2")


def parse_options(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--node", type=executable, default=str(ROOT / ".build/release/node"), help="the Dunlin binary")
    add("--nats", type=executable, required=True, metavar="PATH", help="the nats-server binary")
    add("--mosquitto", type=executable, required=True, metavar="PATH", help="the mosquitto binary")
    add("--parts", nargs="*", choices=PARTS, default=list(PARTS), metavar="PART", help=f"{', '.join(PARTS)} (all)")
    add("--trial", action="store_true", help="use the smallest sizes, and write the pages to the results directory")
    add("--results", type=Path, help="where to save raw results (.build/published, or .build/published-trial)")
    add("--directory", default="/var/tmp", help="where to create the data directories; must be on a disk")
    return parser.parse_args(arguments)


def main(arguments: list[str]) -> int:
    options = parse_options(arguments)
    setup = Setup(options.node, options.nats, options.mosquitto, options.directory, options.trial)
    results: Path = options.results or ROOT / ".build" / setup.size("published", "published-trial")
    results.mkdir(parents=True, exist_ok=True)
    if "failover" in options.parts:
        prepare_for_network_failures()
    origin = describe(setup)
    for name in options.parts:
        run_part(name, setup, origin, results / f"{name}.json")
    parts = load(results, origin)
    if missing := [name for name in PARTS if name not in parts]:
        print(f"No page was written. For these binaries, still run --parts {' '.join(missing)}", file=sys.stderr)
        return 1
    write_pages(render(parts, origin), results if options.trial else ROOT)
    return 0


if __name__ == "__main__":
    # Unwinding the stack stops the brokers.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # The brokers and the load generator inherit the limit, and each holds 10,000 connections.
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    sys.exit(main(sys.argv[1:]))
