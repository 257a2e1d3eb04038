#!/usr/bin/env python3
"""Measures what the health message and the continuous alerts cost an idle pair with data directories and an uplink.

Requires Linux, a release build of node, and mosquitto_sub. With --baseline, a pair of that build runs at the same time,
without a health topic. A healthy site sends one message an hour, so its daily traffic is extrapolated from their size.
"""

import argparse
import contextlib
import subprocess
import time

from cluster import ROOT, Node, cluster
from harness.process_use import used

TOPIC: str = "fleet/site7/health"
# Until then, nodes are still making the first of their daily disk checks, which writes a checkpoint.
SETTLING_SECONDS: int = 180


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the executable")
    parser.add_argument("--baseline", help="an executable to compare with")
    parser.add_argument("--seconds", type=int, default=600, help="how long to measure (600)")
    parser.add_argument("--directory", default="/var/tmp", help="where to create the data directories")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        (remote,), _ = stack.enter_context(cluster(options, count=1))
        host, port = remote.address
        pairs: dict[str, list[Node]] = {}
        for name, program, extra in [
            ("node", options.node, ["--uplink-health-topic", TOPIC]),
            ("baseline", options.baseline, []),
        ]:
            if program:
                flags: list[str] = [
                    "--uplink-to",
                    f"mqtt://{host}:{port}",
                    "--uplink-client-id",
                    name,
                    "--uplink-out",
                    "plant/#",
                ]
                build = argparse.Namespace(node=program, directory=options.directory)
                pairs[name], _ = stack.enter_context(cluster(build, count=2, data=True, flags=flags + extra))
        time.sleep(SETTLING_SECONDS)
        before: dict[str, tuple[float, int]] = {name: used(nodes) for name, nodes in pairs.items()}
        command: list[str] = ["mosquitto_sub", "-h", host, "-p", str(port), "-t", TOPIC, "-W", str(options.seconds)]
        retained, *later = subprocess.run(command, capture_output=True).stdout.splitlines()
        for name, nodes in pairs.items():
            milliseconds, written = (end - start for end, start in zip(used(nodes), before[name], strict=True))
            each: float = milliseconds / len(nodes) / options.seconds
            print(f"{name}: {each:.2f} ms of CPU time per second and node, {written} bytes written")
    daily: float = max(24, len(later) * 86_400 / options.seconds) * (len(retained) + len(TOPIC))
    print(f"{len(later)} further health messages of about {len(retained)} bytes: {daily / 1000:.1f} kB a day")


if __name__ == "__main__":
    main()
