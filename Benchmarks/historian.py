#!/usr/bin/env python3
"""Queues three days of readings on a pair with the write delay, kills their node, and drains them at the other.

Requires Linux, a release build of node, and about 8 GB of free disk space.

Extra memory is a node's peak resident size minus its size before the first reading. Live messages go to another
persistent subscriber, 20 times a second from the failure until the queue is empty. The exit status is 1 if a reading is
lost, corrupt, out of order or duplicated.
"""

import argparse
import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

from cluster import ROOT, Client, cluster
from harness.deep_queues import Queue, Usage, wait
from harness.pairs import RECOMMENDED
from harness.replicas import is_in_step

TIMEOUT: int = 900


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=5_000_000, help="number of 200-byte readings (5000000)")
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the executable")
    parser.add_argument("--directory", default="/var/tmp", help="where to create the data directories")
    options = parser.parse_args()
    readings, alarms = Queue("historian", options.messages, 200, TIMEOUT), Queue("panel", 0, 8, TIMEOUT)
    delays: list[float] = []
    with cluster(options, count=2, data=True, flags=RECOMMENDED) as (nodes, directory), ThreadPoolExecutor(1) as pool:
        victim, survivor = nodes
        wait(lambda: all(map(is_in_step, nodes)), "the empty replicas are in sync", TIMEOUT)
        usages = [Usage(node, directory) for node in nodes]
        alarms.fill(survivor)
        readings.fill(victim)
        wait(lambda: all(map(is_in_step, nodes)), "the replicas are in sync", TIMEOUT)
        usages[0].sample()
        with alarms.resume(survivor) as panel, contextlib.closing(Client(survivor)) as sensor:
            received = alarms.receive(panel)
            victim.stop()
            failed = time.monotonic()
            drain = pool.submit(readings.verify, survivor)
            while not drain.done():
                sent = time.monotonic()
                sensor.publish_all([alarms.name], bytes(alarms.size))
                next(received)
                delays.append(time.monotonic() - sent)
                time.sleep(0.05)
            drain.result()
        seconds = time.monotonic() - failed
        usages[1].sample()
    print(f"The historian got its CONNACK {readings.resumed_at - failed:.1f} s after the failure.")
    print(f"All {readings.count:,} readings arrived once and in order, within {seconds:.0f} s of the failure.")
    print("Extra memory:", " and ".join(f"{usage.results()['memory_extra_mib']} MiB" for usage in usages))
    print(f"Slowest of {len(delays)} live messages: {max(delays):.2f} s")


if __name__ == "__main__":
    main()
