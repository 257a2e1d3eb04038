"""Renders the raw results of `publish.py` as Markdown tables, and puts them between the markers of a page."""

import math
import re
import statistics
from collections.abc import Iterable, Sequence
from typing import Any

from cells import MEMORY

# Raw results by the name of their part.
Parts = dict[str, Any]
Runs = list[dict[str, float]]

CPU: str = "cpu_us_per_unit"
SECONDS_PER_DAY: int = 86_400
MOSQUITTO_ROWS: dict[str, str] = {
    "pair-q1-256": "Message at saturation",
    "tls-q1": "Message at saturation, over TLS",
    "open-q1": "Message at 5,000 per second",
    "light": "Message at 1,000 per second",
    "storm": "New TCP connection",
    "tls-storm": "New TLS connection",
}
# The devices, nodes and messages per second of each sizing example.
EXAMPLES: list[tuple[int, int, int]] = [(100, 2, 20), (10_000, 3, 1000), (100_000, 3, 20_000)]
MARKER: str = "measured"


def number(value: float) -> str:
    """Two significant digits below 100 and three from there on, because more would only show noise."""
    if value == 0:
        return "0"
    decimals = (1 if abs(value) < 100 else 2) - math.floor(math.log10(abs(value)))
    return f"{round(value, decimals):,.{max(0, decimals)}f}"


def duration(seconds: float) -> str:
    if seconds < 1:
        return f"{number(1000 * seconds)} ms"
    return f"{number(seconds)} s" if seconds < 120 else f"{number(seconds / 60)} minutes"


def median(runs: Runs, field: str) -> float:
    return statistics.median(run[field] for run in runs)


def table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    header, *body = (f"| {' | '.join(row)} |" for row in (headings, *rows))
    return "\n".join([header, "|---" * len(headings) + "|", *body])


def cluster_runs(parts: Parts, load: str) -> dict[str, Runs]:
    """The runs with remote subscribers, whose messages are all stored and replicated."""
    return next(row["runs"] for row in parts["cluster"]["rows"] if (row["load"], row["delay_ms"]) == (load, 50))


def cluster(parts: Parts) -> str:
    rows = []
    for row in parts["cluster"]["rows"]:
        load = f"{int(row['load']):,}/s" if row["load"].isdecimal() else row["load"]
        for broker, runs in row["runs"].items():
            latency = " / ".join(number(median(runs, field) / 1000) for field in ("ack_us_p50", "ack_us_p99"))
            figures = [number(median(runs, "rate")), number(median(runs, CPU)), latency]
            rows.append([load, f"{row['delay_ms']} ms", broker, *figures])
    headings = ["load", "delay", "broker", "messages per second", "CPU per message (µs)", "PUBACK median / p99 (ms)"]
    return table(headings, rows)


def writes(parts: Parts) -> str:
    rows: dict[str, list[str]] = {}
    for row in sorted(parts["writes"]["rows"], key=lambda row: row["nodes"]):
        setting = f", with `--write-delay {row['write_delay_ms']}`" if row["write_delay_ms"] else ""
        gigabytes = row["run"]["written_bytes_per_unit"] * row["run"]["rate"] * SECONDS_PER_DAY / 1e9
        shown = "under 0.1" if gigabytes < 0.1 else f"{gigabytes:,.1f}"
        rows.setdefault(f"{row['delay_ms']} ms{setting}", []).append(shown)
    headings = ["acknowledgement delay", "one node (GB)", "a pair, together (GB)"]
    return table(headings, ([title, *figures] for title, figures in rows.items()))


def devices(parts: Parts) -> str:
    raw = parts["devices"]
    waiting, written = raw["waiting"], raw["written_kb"]
    sensor = "Sensor that connects with a will, subscribes, publishes and disconnects"
    rows = [
        ["Publisher that waits for each PUBACK", f"{number(waiting['rate_alone'])} messages per second"],
        [
            f"The same alongside {raw['other_rate']:,} other messages per second",
            f"{number(waiting['rate_alongside'])} messages per second",
        ],
        ["Queued QoS 1 message", f"{number(written['queued-qos1'])} kB written"],
        ["Retained QoS 0 message", f"{number(written['retained-qos0'])} kB written"],
        [sensor, f"{number(written['sensor'])} kB written"],
    ]
    return table(["workload", "result"], rows)


def logins(parts: Parts) -> str:
    titles = {"first_ms": "First login", "after_failover_ms": "Login at the partner after a failover"}
    rows = ([title, f"{number(parts['devices']['logins'][name])} ms"] for name, title in titles.items())
    return table(["login", "CPU time"], rows)


def against_mosquitto(parts: Parts, cell: str, field: str) -> tuple[float, float]:
    runs = parts["mosquitto"][cell]
    return median(runs["Dunlin"], field), median(runs["mosquitto"], field)


def mosquitto(parts: Parts) -> str:
    rows = []
    for cell, title in MOSQUITTO_ROWS.items():
        ours, theirs = against_mosquitto(parts, cell, CPU)
        rows.append([title, number(ours), number(theirs), f"{ours / theirs:.2f}"])
    return table(["CPU time for one", "Dunlin (µs)", "mosquitto (µs)", "ratio"], rows)


def idle(parts: Parts) -> str:
    titles = {
        "wakeups_per_second": "Wake-ups per second",
        "cpu_ms_per_second": "CPU time per second (ms)",
        "resident_mib": "Resident memory (MiB)",
        "private_mib": "Of that, private memory (MiB)",
    }
    brokers = ["Dunlin", "mosquitto"]
    rows = ([title, *(number(parts["idle"][name][field]) for name in brokers)] for field, title in titles.items())
    return table(["without clients", *brokers], rows)


def kibibytes_each(parts: Parts, step: str, previous: str) -> float:
    """The growth of resident memory in one step of the restart benchmark, per item that the step adds."""
    steps = parts["restart"]["steps"]
    return 1024 * (steps[step]["resident_mib"] - steps[previous]["resident_mib"]) / parts["restart"][step]


def memory(parts: Parts) -> str:
    rows = [["Empty node", f"{number(parts['restart']['steps']['empty']['resident_mib'])} MiB", ""]]
    for cell, title in (("storm", "Idle TCP connection"), ("tls-memory", "TLS connection that has carried traffic")):
        rows.append([title, *(f"{number(size / 1024)} KiB" for size in against_mosquitto(parts, cell, MEMORY))])
    session, retained = kibibytes_each(parts, "sessions", "empty"), kibibytes_each(parts, "retained", "sessions")
    rows.append(["Offline session with one subscription", f"{number(session)} KiB", ""])
    rows.append(["Retained message of 100 bytes", f"{number(retained)} KiB", ""])
    return table(["resident memory", "Dunlin", "mosquitto"], rows)


def failover(parts: Parts) -> str:
    raw = parts["failover"]
    rows = []
    for name, title in (("killed", "Process killed"), ("disconnected", "Host disconnected")):
        times = raw[name]
        shown = f"{duration(statistics.median(times))} (at most {duration(max(times))} in {len(times)} runs)"
        rows.append([title, "The client resumes its session", shown])
    many = f"Process with {raw['sessions']:,} sessions killed"
    rows.append([many, "The first client resumes", duration(raw["resumed"]["first_seconds"])])
    rows.append([many, "The partner has adopted all", duration(raw["adopted"]["seconds"])])
    return table(["failure", "until", "time"], rows)


def restart(parts: Parts) -> str:
    raw = parts["restart"]
    titles = {
        "retained": f"{raw['sessions']:,} sessions and {raw['retained']:,} retained messages",
        "queued": f"The same with {raw['messages']:,} queued messages",
    }
    steps = ((title, raw["steps"][name]) for name, title in titles.items())
    rows = ([title, duration(step["seconds"]), f"{number(step['resident_mib'])} MiB"] for title, step in steps)
    return table(["stored data", "until the first CONNACK", "resident memory"], rows)


def deep_queue(parts: Parts) -> str:
    raw, rows = parts["deep-queue"], []
    for scenario in ("failover", "migration"):
        nodes = [raw[scenario]["source"], raw[scenario]["destination"]]
        extra_memory = max(node["memory_extra_mib"] for node in nodes)
        disk = max(node["disk_peak_mib"] for node in nodes) * 2**20 / 1e6
        figures = [duration(raw[scenario]["seconds"]), f"{number(extra_memory)} MiB", f"{number(disk)} MB"]
        rows.append([scenario.capitalize(), *figures])
    return table([f"queue of {raw['megabytes']:,} MB", "time", "extra memory", "peak disk space"], rows)


def bridge(parts: Parts) -> str:
    drain, takeover = parts["bridge"]["drain"], parts["bridge"]["takeover"]
    draining = f"Draining {drain['messages']:,} messages, {drain['window']:,} at a time"
    rows = [
        [f"{draining}, at a round trip of {drain['round_trip_ms']} ms", duration(drain["seconds"])],
        ["From the freeze of a gateway until its partner forwards the queue", duration(takeover["seconds"])],
    ]
    return table(["operation", "time"], rows)


def importing(parts: Parts) -> str:
    raw = parts["import"]
    figures = [duration(raw["seconds"]), *(f"{number(raw[name])} MiB" for name in ("node_extra_mib", "command_mib"))]
    row = [f"{raw['retained']:,} retained, {raw['queued']:,} queued", *figures]
    return table(["messages", "time", "node's extra memory", "command's memory"], [row])


def headline(parts: Parts, origin: dict[str, str]) -> str:
    runs = cluster_runs(parts, "1000")
    title = "CPU time per message in a persistent three-node cluster, at 1,000 per second"
    ours, theirs = (number(median(runs[broker], CPU)) for broker in ("Dunlin", "NATS"))
    rows = [[title, f"{ours} µs", f"NATS {origin['nats']}: {theirs} µs"]]
    for cell, title in (
        ("light", "CPU time per message on one node without persistence, at 1,000 per second"),
        ("pair-q1-256", "The same at saturation"),
        ("storm", "CPU time per new TCP connection"),
    ):
        ours, theirs = map(number, against_mosquitto(parts, cell, CPU))
        rows.append([title, f"{ours} µs", f"mosquitto {origin['mosquitto']}: {theirs} µs"])
    return table(["measurement", "Dunlin", "compared with"], rows)


def sizing(parts: Parts) -> str:
    empty = parts["restart"]["steps"]["empty"]["resident_mib"]
    device = against_mosquitto(parts, "tls-memory", MEMORY)[0] / 1024 + kibibytes_each(parts, "sessions", "empty")
    retained = kibibytes_each(parts, "retained", "sessions")
    cases = {(row["nodes"], row["delay_ms"], row["write_delay_ms"]): row["run"] for row in parts["writes"]["rows"]}
    cores, resident, checks = [], [], []
    for count, nodes, rate in EXAMPLES:
        runs = [cases[2, 50, 0]] if nodes == 2 else cluster_runs(parts, str(rate))["Dunlin"]
        cores.append(f"{number(median(runs, CPU) * rate / 1e6)} cores")
        # The surviving nodes share the devices, but each holds all retained messages.
        resident.append(f"{number(empty + count * (device / (nodes - 1) + retained) / 1024)} MiB")
        checks.append(duration(count * parts["devices"]["logins"]["first_ms"] / 1000))
    rows = [
        ["CPU for messages, all nodes together", *cores],
        ["Memory per node after one node fails, without queues", *resident],
        ["CPU time to check all passwords, if they are not cached", *checks],
    ]
    return table(["estimate", *(f"{count:,} devices" for count, _, _ in EXAMPLES)], rows)


def render(parts: Parts, origin: dict[str, str]) -> dict[str, str]:
    """The contents of each block, by the name in its marker."""
    return {
        "machine": (
            f"Dunlin {origin['dunlin']}, NATS {origin['nats']} and mosquitto {origin['mosquitto']} ran on "
            f"{origin['system']}, with {origin['cores']} cores ({origin['processor']})."
        ),
        "cluster": cluster(parts),
        "writes": writes(parts),
        "devices": devices(parts),
        "logins": logins(parts),
        "mosquitto": mosquitto(parts),
        "idle": idle(parts),
        "memory": memory(parts),
        "failover": failover(parts),
        "restart": restart(parts),
        "deep-queue": deep_queue(parts),
        "bridge": bridge(parts),
        "import": importing(parts),
        "headline": headline(parts, origin),
        "sizing": sizing(parts),
    }


def block_pattern(marker: str) -> re.Pattern[str]:
    return re.compile(rf"^(<!-- {marker}: ([\w-]+) -->\n).*?^(<!-- end -->)$", re.MULTILINE | re.DOTALL)


def block_names(page: str, marker: str = MARKER) -> list[str]:
    return [match[2] for match in block_pattern(marker).finditer(page)]


def rewrite(page: str, blocks: dict[str, str], marker: str = MARKER) -> str:
    """Raises `ValueError` for an unknown block, and for a missing end marker, which would delete the text after it."""
    names = block_names(page, marker)
    if len(names) != page.count(f"<!-- {marker}:"):
        raise ValueError("a block has no end marker")
    if unknown := [name for name in names if name not in blocks]:
        raise ValueError(f"unknown block: {', '.join(unknown)}")
    return block_pattern(marker).sub(lambda match: f"{match[1]}\n{blocks[match[2]]}\n\n{match[3]}", page)
