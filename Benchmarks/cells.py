"""The scenarios ("cells") that `compare.py` measures, and how their results are shown."""

import statistics
from dataclasses import dataclass, field

# The results that mqload reports for one run.
Run = dict[str, float]
# Keyed by the names of the scenario and the broker. A broker that skips a scenario has no entry.
Runs = dict[tuple[str, str], list[Run]]

MEMORY = "rss_bytes_per_connection"


def median(runs: list[Run], name: str) -> float:
    """A value that mqload does not report, as after a failed run, counts as 0."""
    return statistics.median(run.get(name, 0) for run in runs)


@dataclass
class Figure:
    """One row of the table: mqload's field names for CPU time, latency or memory, and for the matching rate."""

    cost: str = "cpu_us_per_unit"
    rate: str = "deliver_rate"
    title: str = ""
    # An absolute memory target, independent of the other brokers.
    kibibytes: int | None = None
    # A broker may decline to resume a TLS session, so the cost means little without the share that it resumed.
    resumes: bool = False

    def show(self, runs: list[Run]) -> str:
        value = median(runs, self.cost)
        shown = f"{value / 1024:.2f} KiB" if self.cost == MEMORY else f"{value:.2f} µs"
        return f"{shown} ({median(runs, 'resumed_percent'):g} % resumed)" if self.resumes else shown


@dataclass
class Cell:
    name: str
    title: str
    arguments: str
    # The target, as a maximum share of mosquitto's CPU time, or None.
    target: float | None = None
    figures: list[Figure] = field(default_factory=lambda: [Figure()])
    # Every message crosses a link between two nodes. mosquitto runs the scenario on one broker, for reference.
    crosses_link: bool = False

    @property
    def listener(self) -> str:
        """Where clients connect, as a node's `ready` line names it."""
        words = self.arguments.split()
        return "mqtts" if "--tls" in words else "ws" if "--ws" in words else "mqtt"

    def heading(self, figure: Figure) -> str:
        return f"{self.title}: {figure.title}" if figure.title else self.title

    def verdict(self, figure: Figure, ours: float, theirs: float) -> str:
        if figure.kibibytes:
            bound, met = f"{figure.kibibytes} KiB", ours <= figure.kibibytes * 1024
        elif self.target:
            bound, met = f"{self.target:g}", ours <= self.target * theirs
        else:
            return ""
        return f"≤ {bound}: {'met' if met else '**missed**'}"


def message_cells(seconds: float) -> list[Cell]:
    many = f"-p 100 -d {seconds}"
    result = []
    for qos in (0, 1, 2):
        for size in (64, 256):
            target = 0.15 if qos < 2 else None
            tail = f"-q {qos} -s {size}"
            name = f"q{qos}-{size}"
            result.append(Cell(f"fanin-{name}", f"fanin, QoS {qos}, {size} B", f"fanin {many} -c 1 {tail}", target))
            result.append(Cell(f"pair-{name}", f"pair, QoS {qos}, {size} B", f"pair {many} {tail}", target))
        if qos < 2:
            result.append(Cell(f"pair-q{qos}-1024", f"pair, QoS {qos}, 1 KiB", f"pair {many} -q {qos} -s 1024"))
    for qos in (0, 1, 2):
        arguments = f"fanout -p 1 -c 1000 -w 16 -d {seconds} -s 64 -q {qos}"
        result.append(Cell(f"fanout-q{qos}-64", f"fanout to 1000, QoS {qos}, 64 B", arguments, 0.2))
    for qos, rate, warmup in ((0, 20, 50), (1, 5, 10)):
        arguments = f"pair -p 100 -q {qos} -s 256 -r {rate}k -d 3 --warmup {warmup}"
        figures = [Figure(), Figure("lat_us_p99", "", "p99 of latency")]
        result.append(Cell(f"open-q{qos}", f"open loop, pair, QoS {qos}, 256 B, {rate} k/s", arguments, 1.0, figures))
    for qos in (0, 1, 2):
        for scenario in ("pair -p 100", "fanin -p 100 -c 1"):
            kind = scenario.split()[0]
            arguments = f"{scenario} -q {qos} -s 176 --fill json -d {seconds} --settle 1000"
            title = f"{kind} across a link, QoS {qos}, 176 B JSON"
            result.append(Cell(f"link-{kind}-q{qos}", title, arguments, crosses_link=True))
    return result


def transport_cells(seconds: float) -> list[Cell]:
    messages = [
        Cell(
            f"{flag}-q{qos}",
            f"pair over {title}, QoS {qos}, 256 B",
            f"pair -p 100 -d {seconds} -q {qos} -s 256 --{flag}",
        )
        for flag, title in (("ws", "WebSocket"), ("tls", "TLS"))
        for qos in (0, 1)
    ]
    # One run measures both, because the clients get their TLS sessions from the full handshakes.
    handshakes = [
        Figure("first_connect_cpu_us", "first_connect_rate", "without resumption"),
        Figure(rate="connect_rate", title="with resumption", resumes=True),
    ]
    return [
        *messages,
        Cell(
            "tls-reconnect",
            "10,000 TLS connects",
            "storm -c 10k --tls --resume --hold 0 --settle 500 --src-ips 4",
            figures=handshakes,
        ),
        Cell(
            "tls-memory",
            "2,000 TLS connections after 32 messages of 1 KiB",
            "pair -p 1000 -n 32k -w 4 -q 1 -s 1024 --tls --hold 1",
            figures=[Figure(MEMORY, "", "memory of each", kibibytes=40)],
        ),
    ]


def cells(seconds: float) -> list[Cell]:
    return [
        *message_cells(seconds),
        Cell("shared", "2 shared groups of 10, QoS 1, 64 B", "shared -p 10 -c 20 -g 2 -q 1 -s 64 -n 100k", 0.5),
        Cell(
            "retained",
            "100,000 retained messages, QoS 1, 64 B",
            "retained -n 100k -q 1 -s 64",
            0.5,
            [Figure(title="stored", rate="publish_rate"), Figure("retained_out_cpu_us", title="handed out")],
        ),
        Cell(
            "manysubs",
            "100,000 wildcard filters of 1000 clients",
            f"manysubs -c 1000 -m 100 -p 10 -s 64 -d {seconds}",
            0.5,
            [Figure("subscribe_cpu_us", "subscribe_rate", "subscribe"), Figure(title="publish")],
        ),
        Cell("churn", "subscribe and unsubscribe in turn", "churn -c 100 -n 200k", 0.5, [Figure(rate="ops_rate")]),
        Cell(
            "storm",
            "10,000 connections",
            "storm -c 10k --hold 2",
            figures=[Figure(rate="connect_rate", title="connect"), Figure(MEMORY, "", "memory of each", kibibytes=10)],
        ),
        *transport_cells(seconds),
    ]


def summary(chosen: list[Cell], names: list[str], results: Runs) -> str:
    """One table of all brokers, with the first one's ratio to the best of the others."""
    rows = [["cell", *names, "ratio to the best peer"], ["---"] * (len(names) + 2)]
    for cell in chosen:
        runs = [results.get((cell.name, name)) for name in names]
        for figure in cell.figures:
            ours, *theirs = (median(each, figure.cost) for each in runs if each)
            best = min(theirs, default=0)
            shown = [figure.show(each) if each else "" for each in runs]
            rows.append([cell.heading(figure), *shown, f"{ours / best:.2f}" if best > 0 else ""])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)
