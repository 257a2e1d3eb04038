#!/usr/bin/env python3
"""Measures the memory and time that a node needs to fill and drain its outbox, and verifies every message.

Both nodes of a pair are killed. One restarts without its replica of the other, and takes messages for a session there.
Then the other returns, and the session's client reads them. Requires Linux and a release build of node.
The exit status is 1 if a message is lost, corrupt, out of order or duplicated.
"""

import argparse
import contextlib
import shutil
import sys
import time

from cluster import ROOT, Client, Node, cluster
from harness.deep_queues import END, MIB, Queue, Usage, sampling, wait
from harness.replicas import is_in_step


def drain(queue: Queue, holder: Node, owner: Node) -> None:
    with queue.resume(owner) as connection, contextlib.closing(Client(holder)) as publisher:
        # A new message must not overtake the outbox.
        end: bytes = END.ljust(queue.size)
        publisher.publish_all([queue.name], end)
        expected = queue.payloads()
        for index, payload in enumerate(queue.receive(connection)):
            if payload != next(expected, end):
                sys.exit(f"wrong message after {index} of {queue.count} correct ones")
            if payload == end:
                return


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=1000, help="total payload, in messages of 1,000 bytes (1000)")
    parser.add_argument("--timeout", type=float, default=600, help="seconds to wait for each step (600)")
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the executable")
    parser.add_argument("--directory", default="/var/tmp", help="where to create the data directories")
    options: argparse.Namespace = parser.parse_args()
    queue = Queue("outbox", options.megabytes * 1000, 1000, options.timeout)
    with cluster(options, count=2, data=True, flags=["--console-port", "off"]) as (nodes, directory):
        holder, owner = nodes
        with contextlib.closing(Client(owner, queue.name)) as subscriber:
            subscriber.subscribe(queue.name, qos=1)
        wait(lambda: all(map(is_in_step, nodes)), "the replicas are in sync", options.timeout)
        for node in nodes:
            node.process.kill()
        for node in nodes:
            node.stop()
        shutil.rmtree(directory / holder.name / "copies")
        holder.start()
        usage = Usage(holder, directory)
        with sampling(usage):
            began: float = time.monotonic()
            queue.publish(holder)
            filled: float = time.monotonic()
            print(f"Filled in {filled - began:.1f} s with {usage.results()['memory_extra_mib']} MiB of extra memory.")
            owner.start([holder])
            drain(queue, holder, owner)
            wait(lambda: not holder.status()["links"]["outbox"], "the outbox is empty", options.timeout)
        print(f"Drained in {time.monotonic() - filled:.1f} s with {usage.results()['memory_extra_mib']} MiB.")
        print(
            f"The data directory reached {usage.disk_peak // MIB} MiB. All {queue.count:,} messages arrived in order."
        )


if __name__ == "__main__":
    main()
