#!/usr/bin/env python3
"""Measures the memory, disk space and time that two nodes need to move deep queues, and verifies every message.

Requires Linux, a release build of node, and free disk space of about five times the queued data.

    Benchmarks/deep_queue.py failover                   the source is killed, and the destination adopts 1 GB
    Benchmarks/deep_queue.py migration --sessions 100   the clients connect to the destination, one at a time
    Benchmarks/deep_queue.py stop                       the source gets SIGTERM and hands its sessions over
    Benchmarks/deep_queue.py migration --kill source    the source is killed when half of the data has arrived

Extra memory is a node's peak resident size during the move, minus its resident size before the move. Disk usage
includes the peer's replica. The exit status is 1 if a message is lost, corrupt, out of order or duplicated.
"""

from __future__ import annotations

import argparse
import json
import time
from concurrent.futures import ThreadPoolExecutor

from cluster import ROOT, cluster
from harness.deep_queues import MIB, NUMBER_BYTES, Queue, Usage, file_size, sampling, wait
from harness.replicas import is_in_step


def move(options: argparse.Namespace, queues: list[Queue], source: Usage, destination: Usage) -> None:
    """Returns when the destination has all queues."""
    total = sum(queue.count for queue in queues)
    half = file_size(source.data / "dunlin.db") // 2
    source_process = source.node.process

    def is_halfway() -> bool:
        return file_size(destination.data / "dunlin.db") >= half

    def kill_midway() -> None:
        wait(is_halfway, "half of the data has arrived", options.timeout, interval=0.005)
        victim = source if options.kill == "source" else destination
        victim.sample()
        victim.node.stop()
        if victim is destination:
            if options.scenario == "stop":
                # The source may have exited with the only copy of some sessions.
                source_process.wait(options.timeout)
                source.node.start()
            destination.node.start([source.node])

    def has_arrived() -> bool:
        status = destination.node.status()
        return status["broker"]["queued_messages"] >= total and not status["replicas"]["stand_ins"]

    with ThreadPoolExecutor(1) as pool:
        killer = pool.submit(kill_midway) if options.kill else None
        if options.scenario == "failover":
            source.node.stop()
        elif options.scenario == "stop":
            source_process.terminate()
            source_process.wait(options.timeout)
        else:
            for queue in queues:
                queue.resume(destination.node).close()
        if killer:
            killer.result()
    if options.kill:
        # An interrupted move may leave sessions on either node.
        for queue in queues:
            queue.resume(destination.node).close()
    elif options.scenario != "migration":
        wait(has_arrived, "the destination has adopted all messages", options.timeout)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("scenario", choices=["failover", "migration", "stop"])
    parser.add_argument("--megabytes", type=int, default=1000, help="total payload of all queues (1000)")
    parser.add_argument("--message-bytes", type=int, default=1000, help="payload size (1000)")
    parser.add_argument("--sessions", type=int, default=1, help="number of queues (1)")
    parser.add_argument("--kill", choices=["source", "destination"], help="kill it midway; a destination is restarted")
    parser.add_argument("--sync", default="always", help="the nodes' --sync setting (always)")
    parser.add_argument("--timeout", type=float, default=600, help="seconds to wait for each step (600)")
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the executable")
    parser.add_argument("--directory", default="/var/tmp", help="where to create the data directories")
    parser.add_argument("--json", action="store_true", help="print JSON instead of a Markdown table")
    options = parser.parse_args()
    if options.message_bytes < NUMBER_BYTES:
        parser.error(f"--message-bytes must be at least {NUMBER_BYTES}")
    if not 1 <= options.sessions <= options.megabytes * 10**6 // options.message_bytes:
        parser.error("--sessions must be between 1 and the number of messages")
    if options.kill and options.megabytes < 12:
        parser.error("--kill requires --megabytes 12 or more, because the database grows in steps of 4 MB")
    if (options.scenario, options.kill) == ("failover", "source"):
        parser.error("a failover begins by killing the source; use --kill destination")
    return options


def main() -> None:
    options = parse_options()
    size = options.message_bytes
    count = options.megabytes * 10**6 // size // options.sessions
    queues = [Queue(f"deep{number}", count, size, options.timeout) for number in range(options.sessions)]
    # Backpressure begins at a quarter of a queue's limits.
    flags = ["--max-queued-messages", str(max(100_000, 5 * count)), "--sync", options.sync, "--drain-time", "0"]
    flags += ["--max-queued-bytes", str(max(64 * MIB, 5 * count * (size + 64))), "--console-port", "off"]
    with cluster(options, count=2, data=True, flags=flags) as (nodes, directory):
        wait(lambda: all(map(is_in_step, nodes)), "the empty replicas are in sync", options.timeout)
        for queue in queues:
            queue.fill(nodes[0])
        wait(lambda: all(map(is_in_step, nodes)), "the replicas are in sync", options.timeout)
        source, destination = (Usage(node, directory) for node in nodes)
        began = time.monotonic()
        with sampling(source, destination):
            move(options, queues, source, destination)
            seconds = round(time.monotonic() - began, 1)
        for queue in queues:
            queue.verify(destination.node)
    results = {"source": source.results(), "destination": destination.results()}
    if options.json:
        print(json.dumps({"messages": count * len(queues), "seconds": seconds, **results}))
        return
    print("| node | resident before, MiB | extra at peak, MiB | disk before, MiB | disk at peak, MiB |")
    print("|---|---|---|---|---|")
    for name, values in results.items():
        print("|", " | ".join([name, *map(str, values.values())]), "|")
    print(f"\nThe move took {seconds} s. All {count * len(queues):,} messages arrived once and in order.")


if __name__ == "__main__":
    main()
