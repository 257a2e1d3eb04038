#!/usr/bin/env python3
"""Measures the resources that a node needs on a small machine with an SD card, and prints Markdown tables.

Only the Python standard library, `strip` and a release build of node are needed.

    Benchmarks/gateway.py wear                       bytes written to the disk for a message, 20 a second
    Benchmarks/gateway.py wear --delays default 250  for these values of --write-delay
    Benchmarks/gateway.py wear --ack-delays 5        for a subscriber that acknowledges after 5 ms
    Benchmarks/gateway.py start                      seconds until CONNACK while a day of those messages waits
    Benchmarks/gateway.py start --keep DIRECTORY     fills the directory only the first time
    Benchmarks/gateway.py footprint                  memory of an empty node, size of the stripped program
"""

import argparse
import contextlib
import pathlib
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from queues import ROOT, Client, Node, make_sessions

PAYLOAD = b"x" * 160
RATE = 20


@contextlib.contextmanager
def running(binary: str, *flags: str) -> Iterator[Node]:
    node = Node(binary, *flags)
    try:
        yield node
    finally:
        node.kill()


def wear_row(options: argparse.Namespace, directory: pathlib.Path, delay: str, ack_delay: int | None) -> str:
    """Without an `ack_delay`, the subscriber is offline."""
    count = max(1, round(options.seconds * RATE))
    flags = [] if delay == "default" else ["--write-delay", delay]
    # Acknowledgements wait for the next write. A full window would slow the publisher down.
    window = max(64, 2 * RATE * int(delay) // 1000) if flags else 64
    data = tempfile.mkdtemp(dir=directory)
    with ThreadPoolExecutor() as pool, running(options.node, "--data", data, *flags) as node:
        make_sessions(node, 1)
        # The restart keeps the creation of the database out of the checkpoint that is counted.
        if not node.stop():
            sys.exit(f"the kernel counts no writes in {options.directory}: give a --directory on a disk")
        node.start()
        subscriber = Client(node, "c0") if ack_delay is not None else None
        publisher = Client(node, "publisher")
        before = node.written_bytes()
        ack_seconds = (ack_delay or 0) / 1000
        received = pool.submit(subscriber.receive, "q/0", PAYLOAD, count, ack_seconds) if subscriber else None
        publisher.publish_steadily("q/0", PAYLOAD, count, RATE, window)
        if received:
            received.result()
        meanwhile = (node.written_bytes() - before) / count
        in_all = (node.stop() - before) / count
    fate = {None: "waiting", 0: "delivered at once"}.get(ack_delay, f"acknowledged after {ack_delay} ms")
    return f"| {delay} | {count:,} {fate} | {in_all:,.0f} | {meanwhile:,.0f} |"


def measure_wear(options: argparse.Namespace, directory: pathlib.Path) -> None:
    cases = [(delay, ack_delay) for delay in options.delays for ack_delay in (*options.ack_delays, None)]
    print("| `--write-delay` | messages | bytes written for each | without the node's stop |\n|---|---|---|---|")
    # The kernel counts for each process, so the nodes can run side by side.
    with ThreadPoolExecutor(len(cases)) as pool:
        for row in [pool.submit(wear_row, options, directory, *case) for case in cases]:
            print(row.result())


def measure_start(options: argparse.Namespace, directory: pathlib.Path) -> None:
    directory = options.keep or directory
    # The marker file is written last, so that a partly filled directory is not mistaken for a complete one.
    data, note = directory / "data", directory / "filled"
    wanted = f"{options.messages:,} for {options.queues:,}"
    if data.exists() and not (note.exists() and note.read_text() == wanted):
        sys.exit(f"{directory} has other data than {wanted}: remove it, or give another --keep")
    flags = ["--data", str(data), "--max-queued-messages", str(max(100_000, 5 * options.messages))]
    flags += ["--max-queued-bytes", "64G"]
    if not data.exists():
        note.unlink(missing_ok=True)
        data.mkdir(mode=0o700, parents=True)
        with running(options.node, *flags, "--sync", "os") as node:
            make_sessions(node, options.queues)
            topics = (f"q/{index % options.queues}" for index in range(options.messages))
            Client(node, "publisher").publish(topics, 1000, payload=PAYLOAD)
            if options.clean:
                node.stop()
        note.write_text(wanted)
    print("| messages for sessions | data, MB | CONNACK after, s | resident, MiB | at most, MiB |")
    print("|---|---|---|---|---|")
    for _ in range(options.rounds):
        size = sum(file.stat().st_size for file in data.rglob("*")) / 1e6
        began = time.monotonic()
        with running(options.node, *flags) as node:
            seconds = time.monotonic() - began
            resident, peak = node.resident_mebibytes(), node.resident_mebibytes("VmHWM:")
            if options.clean:
                node.stop()
        print(f"| {wanted} | {size:.0f} | {seconds:.2f} | {resident:.0f} | {peak:.0f} |", flush=True)


def measure_footprint(options: argparse.Namespace, directory: pathlib.Path) -> None:
    stripped = directory / "node"
    subprocess.run(["strip", "-o", stripped, options.node], check=True)
    print(f"| figure | MB |\n|---|---|\n| stripped program | {stripped.stat().st_size / 1e6:.1f} |")
    # All of a node's default listeners, on free ports.
    defaults = ["--ws-port", "0", "--gossip-port", "0", "--link-port", "0"]
    for title, flags in (("empty node", []), ("empty node with `--data`", ["--data", str(directory / "data")])):
        with running(str(stripped), *defaults, *flags) as node:
            # Wait until the tasks that run once a second have run.
            time.sleep(1.5)
            for part, field in (("resident", "VmRSS:"), ("of that not from files", "RssAnon:")):
                print(f"| {title}, {part} | {node.resident_mebibytes(field) * 2**20 / 1e6:.1f} |")


def milliseconds(text: str) -> str:
    if text != "default" and not text.isdecimal():
        raise argparse.ArgumentTypeError(f"'{text}' is neither milliseconds nor 'default'")
    return text


def main() -> None:
    measures = {"wear": measure_wear, "start": measure_start, "footprint": measure_footprint}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=measures)
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the binary")
    parser.add_argument("--directory", default="/var/tmp", help="where data directories are made")
    wear = parser.add_argument_group("wear")
    wear.add_argument("--seconds", type=float, default=30, help="publishing time (30)")
    wear.add_argument("--delays", nargs="+", type=milliseconds, default=["default", "1000"], help="(default 1000)")
    wear.add_argument("--ack-delays", nargs="+", type=int, default=[0, 5, 50], help="of the subscriber, ms (0 5 50)")
    start = parser.add_argument_group("start")
    start.add_argument("--messages", type=int, default=1_700_000, help="messages that wait (1,700,000)")
    start.add_argument("--queues", type=int, default=1, help="sessions that they wait for (1)")
    start.add_argument("--rounds", type=int, default=3, help="starts, each after a kill (3)")
    start.add_argument("--clean", action="store_true", help="stop the node gracefully instead of killing it")
    start.add_argument("--keep", type=pathlib.Path, metavar="DIRECTORY", help="keep the data here, and use it again")
    options = parser.parse_args()
    if min(options.ack_delays) < 0:
        parser.error("--ack-delays must not be negative")
    if options.queues < 1:
        parser.error("--queues takes at least 1")
    if not shutil.which(options.node):
        sys.exit(f"no broker at {options.node}: `scripts/run` builds it, --node names another")
    with tempfile.TemporaryDirectory(dir=options.directory) as directory:
        measures[options.what](options, pathlib.Path(directory))


if __name__ == "__main__":
    main()
