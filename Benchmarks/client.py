#!/usr/bin/env python3
"""Measures the CPU time that clients use for each message, and prints a Markdown table.

`node pub -l` and `node sub`, which use the client library, alternate with mosquitto's commands. They run against a
node on the same machine, whose own CPU time is not counted. Requires a release build of node and mosquitto-clients.

    Benchmarks/client.py                                all scenarios, three rounds
    Benchmarks/client.py --peer 'paho=./paho {port} {qos} {count}'    adds another publisher
"""

import argparse
import os
import pathlib
import shlex
import statistics
import subprocess
import tempfile

from cluster import memory_flags

ROOT = pathlib.Path(__file__).resolve().parents[1]
LINE = b"x" * 64 + b"\n"
# mosquitto_pub exits too early if there are more than 65,535 lines.
COUNT = 60_000
# Dunlin's client starts more slowly, so it sends ten times as many messages to make that negligible.
COUNTS = {"Dunlin": 10 * COUNT}
TOPIC = "plant/line1/temperature"


def start_node(binary: pathlib.Path) -> tuple[subprocess.Popen[str], str]:
    """A node that serves clients, and its port."""
    command = [str(binary), "--bind", "127.0.0.1", "--mqtt-port", "0", "--ws-port", "off", "--gossip-port", "off"]
    command += memory_flags(binary)
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
    assert process.stdout
    ready = process.stdout.readline()
    return process, next(word for word in ready.split() if word.startswith("mqtt=")).rsplit(":", 1)[1]


def processor_seconds(process: subprocess.Popen[bytes]) -> float:
    """Waits for the process to exit, and returns its CPU time."""
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    assert process.returncode == 0, f"{process.args!r} ended with {process.returncode}"
    return usage.ru_utime + usage.ru_stime


def seconds_so_far(process: subprocess.Popen[bytes]) -> float:
    """The CPU time that all threads of a running process have used."""
    threads = pathlib.Path(f"/proc/{process.pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


def publish(command: list[str], lines: pathlib.Path) -> float:
    with lines.open("rb") as source:
        return processor_seconds(subprocess.Popen(command, stdin=source, stdout=subprocess.DEVNULL))


def subscribe(command: list[str], publisher: list[str], lines: pathlib.Path) -> float:
    """The subscriber's CPU time, excluding startup, which ends when it prints a retained message."""
    with subprocess.Popen(command, stdout=subprocess.PIPE) as reader:
        assert reader.stdout
        reader.stdout.readline()
        start = seconds_so_far(reader)
        publish(publisher, lines)
        while reader.stdout.read1(1 << 20):  # type: ignore[attr-defined]
            pass
        return processor_seconds(reader) - start


def lines(directory: pathlib.Path, count: int) -> pathlib.Path:
    path = directory / str(count)
    if not path.exists():
        path.write_bytes(LINE * count)
    return path


def measure(
    options: argparse.Namespace, port: str, directory: pathlib.Path
) -> dict[tuple[str, int], dict[str, list[float]]]:
    """Microseconds per message, by direction, QoS and program."""
    programs = {"Dunlin": [str(options.node)], "mosquitto": []}
    found: dict[tuple[str, int], dict[str, list[float]]] = {}
    where = ["-p", port, "-t", TOPIC]

    def note(direction: str, qos: int, name: str, seconds: float, count: int) -> None:
        found.setdefault((direction, qos), {}).setdefault(name, []).append(seconds / count * 1e6)

    for _ in range(options.rounds):
        for qos in range(3):
            for name, prefix in programs.items():
                pub, sub = ([*prefix, word] if prefix else [f"mosquitto_{word}"] for word in ("pub", "sub"))
                flags = [*where, "-q", str(qos)]
                count = COUNTS.get(name, COUNT)
                note("send", qos, name, publish([*pub, *flags, "-l"], lines(directory, count)), count)
                # With more messages, the node would drop some for a subscriber that falls behind.
                count = COUNT
                subprocess.run([*pub, *where, "-m", "first", "-r"], check=True)
                reader = [*sub, *flags, "-C", str(count + 1)]
                writer = [str(options.node), "pub", *flags, "-l"]
                note("receive", qos, name, subscribe(reader, writer, lines(directory, count)), count)
            for peer in options.peer:
                name, command = peer.split("=", 1)
                words = shlex.split(command.format(port=port, qos=qos, count=COUNT))
                note("send", qos, name, publish(words, lines(directory, 0)), COUNT)
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", type=pathlib.Path, default=ROOT / ".build/release/node", help="the binary")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--peer", action="append", default=[], metavar="NAME=COMMAND", help="another publisher")
    options = parser.parse_args()
    node, port = start_node(options.node)
    try:
        with tempfile.TemporaryDirectory() as directory:
            found = measure(options, port, pathlib.Path(directory))
    finally:
        node.kill()
        node.wait()
    names = list(found["send", 0])
    print(f"| µs a message | {' | '.join(names)} |")
    print("|---" * (len(names) + 1) + "|")
    for (direction, qos), times in sorted(found.items(), key=lambda item: (item[0][0] != "send", item[0][1])):
        cells = [f"{statistics.median(times[name]):.1f}" if name in times else "" for name in names]
        print(f"| {direction}, QoS {qos} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
