#!/usr/bin/env python3
"""Measures whether a slow subscriber delays other topics on its cluster link.

In a pair with --data, QoS 1 messages are published on one node for persistent sessions on the other. The script
measures the latency and throughput of one topic, first alone and then while a publisher outpaces the subscriber of a
second topic. Requires a release build of node. The exit status is 1 if the slow subscriber gets too few or too many
messages.
"""

import argparse
import contextlib
import statistics
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor

from cluster import ROOT, Client, Node, cluster, quantile, until
from harness.replicas import is_in_step

BURST: int = 100
END: bytes = b"end"
SLOW_SECONDS: float = 0.01


def subscribed(node: Node, topic: str) -> contextlib.closing[Client]:
    client = Client(node, topic)
    client.subscribe(topic, qos=1)
    return contextlib.closing(client)


def read_slowly(client: Client) -> int:
    """Returns the number of messages before the last."""
    count: int = 0
    while client.receive() != END:
        count += 1
        time.sleep(SLOW_SECONDS)
    return count


def publish_until(stop: threading.Event, client: Client) -> int:
    count: int = 0
    while not stop.is_set():
        client.publish_all(["slow"] * 10, b"x")
        count += 10
    client.publish_all(["slow"], END)
    return count


@contextlib.contextmanager
def slow_subscriber(source: Node, destination: Node) -> Iterator[None]:
    stop = threading.Event()
    with subscribed(destination, "slow") as reader, contextlib.closing(Client(source)) as writer:
        with ThreadPoolExecutor(2) as pool:
            received: Future[int] = pool.submit(read_slowly, reader)
            published: Future[int] = pool.submit(publish_until, stop, writer)
            try:
                time.sleep(2)
                yield
            finally:
                stop.set()
        if received.result() != published.result():
            sys.exit(f"the slow subscriber received {received.result()} of {published.result()} messages")


def bursts(publisher: Client, subscriber: Client, size: int, seconds: float) -> list[float]:
    """Returns the time in which each burst was acknowledged and received."""
    times: list[float] = []
    deadline: float = time.perf_counter() + seconds
    while (began := time.perf_counter()) < deadline:
        with ThreadPoolExecutor(1) as pool:
            published: Future[None] = pool.submit(publisher.publish_all, ["other"] * size, b"x")
            for _ in range(size):
                subscriber.receive()
            published.result()
        times.append(time.perf_counter() - began)
    return times


def measure(label: str, source: Node, destination: Node, seconds: float) -> None:
    with subscribed(destination, "other") as subscriber, contextlib.closing(Client(source)) as publisher:
        single: list[float] = [1000 * value for value in bursts(publisher, subscriber, 1, seconds)]
        rate: float = BURST / statistics.mean(bursts(publisher, subscriber, BURST, seconds))
    print(f"| {label} | {statistics.median(single):.1f} ms | {quantile(single, 0.99):.1f} ms | {rate:,.0f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=5, help="duration of each measurement (5)")
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the executable")
    parser.add_argument("--directory", default="/var/tmp", help="where to create the data directories")
    options: argparse.Namespace = parser.parse_args()
    flags: list[str] = ["--console-port", "off", "--max-queued-messages", "400"]
    with cluster(options, count=2, data=True, flags=flags) as (nodes, _):
        source, destination = nodes
        until(lambda: all(map(is_in_step, nodes)), "the replicas are in sync")
        print("| other topic | median latency | p99 | messages per second |\n|---|---|---|---|")
        measure("alone", source, destination, options.seconds)
        with slow_subscriber(source, destination):
            measure("with a slow subscriber", source, destination, options.seconds)


if __name__ == "__main__":
    main()
