#!/usr/bin/env python3
"""Measures the traffic of ordinary devices on a pair of nodes with --data, and prints a Markdown table with the goals.

Requires Linux and a release build of node; `waiting` also requires a C compiler for mqload.

    Benchmarks/devices.py waiting   a publisher that waits for each PUBACK, alone and alongside other traffic
    Benchmarks/devices.py wear      bytes written per message: queued, retained, and from a sensor that reconnects

Each scenario runs with one and with two shards. `SCENARIO --help` lists the options. The exit status is 0 if all goals
are met, 3 if one is missed, and 1 if a run fails. recovery.py measures the same pair when a node stops, fails or joins.
"""

import argparse
import statistics
import subprocess
import sys
import time

from cluster import Node
from compare import make_mqload
from harness.device_client import NEVER_EXPIRES, Device
from harness.logins import Results
from harness.pairs import CommandLine, create_offline_session, pair, with_shards, written_bytes
from harness.remote_brokers import positive

MESSAGE_BYTES: int = 176
STATE_TOPICS: int = 20
SENSORS: int = 10
# The other traffic runs for this long before and after the measurement.
MARGIN_SECONDS: int = 3
RETAINED_QOS_0: str = "retained-qos0"
# The description and the goal in kB of each `wear` case.
WEAR_CASES: dict[str, tuple[str, int | None]] = {
    "queued-qos1": ("queued QoS 1", None),
    "queued-qos2": ("queued QoS 2", None),
    RETAINED_QOS_0: ("retained QoS 0", 1),
    "retained-qos1": ("retained QoS 1", None),
    "sensor": ("a sensor that connects for each message", 12),
}


def reading(number: int) -> bytes:
    return (b'{"temperature":21.5,"sequence":%6d}' % number).ljust(MESSAGE_BYTES)


def publish_in_turn(device: Device, seconds: float) -> tuple[float, str]:
    """Publishes one message at a time. Returns the messages per second, and a description with the median latency."""
    latencies: list[float] = []
    began = time.monotonic()
    while (sent := time.monotonic()) < began + seconds:
        device.publish("log", reading(len(latencies)))
        latencies.append(time.monotonic() - sent)
    rate = len(latencies) / (sent - began)
    return rate, f"{rate:,.0f} a second, median {1000 * statistics.median(latencies):.1f} ms"


def measure_waiting(options: argparse.Namespace, shards: int, report: Results) -> dict[str, float]:
    """Measures a publisher that waits for each PUBACK. Its messages are queued for an offline session."""
    command = [str(make_mqload(False)), *f"pair -p 30 -q 1 --keep -s {MESSAGE_BYTES} --ack-delay 50".split()]
    command += ["-r", str(options.rate), "-d", str(options.seconds + 2 * MARGIN_SECONDS)]
    with pair(options, shards) as ((node, _), _):
        create_offline_session(node, "historian", "log")
        logger = Device(node, "logger")
        alone, shown_alone = publish_in_turn(logger, options.seconds)
        command += ["--host", node.ready["mqtt"]]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as load:
            time.sleep(MARGIN_SECONDS)
            alongside, shown = publish_in_turn(logger, options.seconds)
            _, errors = load.communicate()
        if load.returncode != 0:
            sys.exit(f"mqload: {errors}")
    report.add_without_goal(with_shards("waiting publisher, alone", shards), shown_alone)
    what = with_shards(f"waiting publisher, alongside {options.rate:,} messages a second", shards)
    report.add(what, f"{shown}: {alongside / alone:.2f} times", "≥ 0.5 times", alongside >= alone / 2)
    return {"rate_alone": alone, "rate_alongside": alongside}


def send_reading(case: str, controller: Device, number: int) -> None:
    if case == "sensor":
        name = f"sensor-{number % SENSORS}"
        sensor = Device(controller.node, name, expiry=NEVER_EXPIRES, will_topic=f"status/{name}", retains_will=True)
        sensor.subscribe(f"commands/{name}")
        sensor.publish("queued", reading(number))
        sensor.disconnect()
    elif case.startswith("retained"):
        controller.publish(f"state/{number % STATE_TOPICS}", reading(number), qos=int(case[-1]), retain=True)
    else:
        controller.publish("queued", reading(number), qos=int(case[-1]))


def survives_kill(nodes: list[Node], controller: Device) -> bool:
    """Whether a new retained QoS 0 message is restored if both nodes are killed a second after it was published."""
    controller.publish("state/0", b"last", qos=0, retain=True)
    time.sleep(1)
    for node in reversed(nodes):
        node.stop()
    nodes[0].start()
    payloads: list[bytes] = []
    reader = Device(nodes[0], "reader", on_message=lambda topic, payload: payloads.append(payload))
    reader.subscribe("state/0")
    reader.poll(0 if payloads else 2)
    return payloads == [b"last"]


def measure_wear(options: argparse.Namespace, shards: int, report: Results) -> dict[str, float]:
    """Measures the bytes that both nodes write per message. A short run may miss checkpoints."""
    kilobytes_by_case: dict[str, float] = {}
    for case in options.cases:
        with pair(options, shards) as (nodes, _):
            create_offline_session(nodes[0], "historian", "queued", qos=2)
            controller = Device(nodes[0], "controller", expiry=NEVER_EXPIRES)
            # Creates the sessions and topics, so that only repeated traffic is measured.
            for number in range(STATE_TOPICS):
                send_reading(case, controller, number)
            time.sleep(1)
            before, began = written_bytes(*nodes), time.monotonic()
            for number in range(options.messages):
                time.sleep(max(0, began + number / options.rate - time.monotonic()))
                send_reading(case, controller, STATE_TOPICS + number)
            rate = options.messages / (time.monotonic() - began + 1 / options.rate)
            # Includes delayed writes.
            time.sleep(1.5)
            kilobytes = (written_bytes(*nodes) - before) / options.messages / 1000
            kilobytes_by_case[case] = kilobytes
            description, goal = WEAR_CASES[case]
            what = with_shards(f"written per message, {description}", shards)
            shown = f"{kilobytes:.1f} kB; {kilobytes * rate * 86_400 / 1e6:.1f} GB a day at {rate:.0f} a second"
            if goal is None:
                report.add_without_goal(what, shown)
            else:
                report.add(what, shown, f"≤ {goal} kB", kilobytes <= goal)
            if case == RETAINED_QOS_0:
                is_restored = survives_kill(nodes, controller)
                what = with_shards(f"{description}, both nodes killed after 1 s", shards)
                report.add(what, "restored" if is_restored else "lost", "restored", is_restored)
    return kilobytes_by_case


def main() -> int:
    command_line = CommandLine(__doc__)
    waiting = command_line.scenario("waiting", measure_waiting)
    waiting.add_argument("--seconds", type=positive, default=5, help="duration of each measurement")
    waiting.add_argument("--rate", type=positive, default=1000, help="messages per second of the other traffic")
    wear = command_line.scenario("wear", measure_wear)
    wear.add_argument("--cases", nargs="+", choices=WEAR_CASES, default=list(WEAR_CASES), help="kinds of traffic")
    wear.add_argument("--messages", type=positive, default=200, help="messages per case")
    wear.add_argument("--rate", type=positive, default=20, help="messages per second")
    return command_line.run()


if __name__ == "__main__":
    sys.exit(main())
