#!/usr/bin/env python3
"""Compares a Dunlin node with Debian's mosquitto by processor time per delivered message, and prints a Markdown table.

Both brokers take every cell in turn (A B, A B, A B), each with a process of its own, and the table shows medians.
Only the Python standard library is needed, mosquitto, and a C compiler for mqload; for the cells of TLS and
WebSocket also OpenSSL (Debian: openssl, libssl-dev).

    Benchmarks/compare.py                      all cells, three rounds (about ten minutes)
    Benchmarks/compare.py --cells 'pair.*q1'   some of them
    Benchmarks/compare.py --pin                broker on core 0, load generator on core 1

With --peer it runs Dunlin in turn with another build of itself, or any other broker, in pairs, and says for each cell
whether Dunlin is dearer by more than a bound:

    Benchmarks/compare.py --cells 'fanin|pair' --peer released=../old/node
    Benchmarks/compare.py --peer 'other=/opt/other/broker --port {port}' --pairs 6 --bound 10

A cell is dearer only if the whole 95 % interval of the median ratio lies above the bound. The exit status is 0 if none is,
3 if one is, 1 if a message was lost, doubled or reordered, or a broker did not run.

With --summary as well there are only --rounds, and one table: every broker's median and Dunlin's ratio to the best peer.
It judges nothing. A peer that is given by its command is left out of the cells of TLS and WebSocket.
"""

import argparse
import contextlib
import functools
import getpass
import json
import os
import pathlib
import re
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import time

from cells import Cell, Runs, cells, median, summary
from cluster import memory_flags
from paired import Comparison

ROOT = pathlib.Path(__file__).resolve().parents[1]

MOSQUITTO_CONFIGURATION = """\
listener {port} 127.0.0.1
allow_anonymous true
max_queued_messages 0
max_inflight_messages 100
set_tcp_nodelay true
"""


def free_port(address="127.0.0.1"):
    with socket.create_server((address, 0)) as server:
        return server.getsockname()[1]


def wait_for_listener(process, address, port, log=None):
    deadline = time.monotonic() + 10
    while True:
        if process.poll() is not None or time.monotonic() > deadline:
            process.kill()
            said = f":\n{shlex.join(process.args)}\n{log.read_text(errors='replace')}" if log else ""
            sys.exit(f"the broker on {address}:{port} does not start{said}")
        with contextlib.suppress(OSError), socket.create_connection((address, port), timeout=1):
            return
        time.sleep(0.01)


class Brokers:
    """One or two running brokers, as mqload is told of them."""

    def __init__(self, processes, hosts):
        self.processes = processes
        self.hosts = hosts

    def arguments(self, cell):
        pids = ["--pid", ",".join(str(process.pid) for process in self.processes)]
        if len(self.hosts) == 1:
            return ["-H", self.hosts[0], *pids]
        if "pair" not in cell.arguments:
            return ["--pub-host", self.hosts[0], "--sub-host", self.hosts[1], *pids]
        # Publishers and subscribers go through the lists by number: rotated lists force each message over a link.
        return ["--pub-host", ",".join(self.hosts), "--sub-host", ",".join(reversed(self.hosts)), *pids]

    def stop(self):
        for process in self.processes:
            process.terminate()
        for process in self.processes:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(10)
            process.kill()
            process.wait()


def make_certificate(directory: pathlib.Path) -> tuple[str, str]:
    """A certificate and its key. With P-256, as the signature of RSA would hide all else that a handshake costs."""
    certificate, key = str(directory / "certificate.pem"), str(directory / "key.pem")
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost".split()
    subprocess.run([*command, "-out", certificate, "-keyout", key], check=True, capture_output=True)
    return certificate, key


def start_mosquitto(options, cell, directory, executable=None):
    port = free_port()
    configuration = directory / "mosquitto.conf"
    settings = MOSQUITTO_CONFIGURATION.format(port=port)
    if cell.listener == "mqtts":
        certificate, key = make_certificate(directory)
        # Started by root it would become a user who may not read the key.
        settings += f"certfile {certificate}\nkeyfile {key}\nuser {getpass.getuser()}\n"
    elif cell.listener == "ws":
        # 2.0 does not start with WebSocket alone, and ignores the address unless it is told the family.
        settings += f"protocol websockets\nsocket_domain ipv4\nlistener {free_port()} 127.0.0.1\n"
    configuration.write_text(settings)
    command = [*options.pin_broker, executable or options.mosquitto, "-c", str(configuration)]
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    wait_for_listener(process, "127.0.0.1", port)
    return Brokers([process], [f"127.0.0.1:{port}"])


def start_command(options, _cell, directory, words):
    port = free_port()
    command = [*options.pin_broker, *(word.replace("{port}", str(port)) for word in words)]
    log = directory / "log"
    with open(log, "wb") as file:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
    wait_for_listener(process, "127.0.0.1", port, log)
    return Brokers([process], [f"127.0.0.1:{port}"])


def start_dunlin(options, cell, directory, executable=None):
    executable = executable or options.node
    processes, hosts, seed = [], [], []
    for number in range(1, 3 if cell.crosses_link else 2):
        command = [*options.pin_broker, executable, "--bind", f"127.0.0.{number}", "--name", f"n{number}"]
        command += ["--mqtt-port", "0", "--gossip-port", "0", "--link-port", "0", *memory_flags(executable), *seed]
        if cell.listener == "mqtts":
            certificate, key = make_certificate(directory)
            command += ["--tls-cert", certificate, "--tls-key", key, "--mqtts-port", "0", "--wss-port", "off"]
        elif cell.listener == "ws":
            command += ["--ws-port", "0"]
        with open(directory / f"n{number}.log", "wb") as log:
            process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)
        ready = dict(field.split("=", 1) for field in process.stdout.readline().split() if "=" in field)
        if "mqtt" not in ready:
            sys.exit(f"{executable} does not start: {(directory / f'n{number}.log').read_text()}")
        processes.append(process)
        hosts.append(ready[cell.listener])
        seed = ["--join", ready.get("gossip", ""), "--replicas", "0"]
    return Brokers(processes, hosts)


def peer(text):
    """NAME=PATH, or NAME=COMMAND with {port}: the name, and what starts the broker."""
    name, _, command = text.partition("=")
    if not name or not command:
        raise argparse.ArgumentTypeError(f"'{text}' is not NAME=PATH")
    if "{port}" in command:
        words = shlex.split(command)
        executable = words[0]
    else:
        executable = str(pathlib.Path(command).expanduser())
    executable = shutil.which(executable)
    if not executable:
        raise argparse.ArgumentTypeError(f"'{text}': there is no such program")
    if "{port}" in command:
        return name, functools.partial(start_command, words=[executable, *words[1:]])
    # Both tell who they are without starting. Another one may do anything, such as serve.
    said = ""
    with contextlib.suppress(OSError, subprocess.TimeoutExpired):
        done = subprocess.run([executable, "--help"], capture_output=True, text=True, errors="replace", timeout=10)
        said = done.stdout + done.stderr
    for sign, start in (("OVERVIEW: Dunlin", start_dunlin), ("mosquitto version", start_mosquitto)):
        if sign in said:
            return name, functools.partial(start, executable=executable)
    raise argparse.ArgumentTypeError(
        f"{executable} is neither Dunlin nor mosquitto: give the whole command, with {{port}} for the port that it shall "
        f"serve at 127.0.0.1, as in --peer '{name}={command} --port {{port}}'. If it takes its port only from a file, "
        f"name a script that writes the file and then starts the broker by `exec`"
    )


@functools.cache
def make_mqload(tls: bool) -> pathlib.Path:
    """The build with TLS and WebSocket is a program of its own, so that plain TCP needs no OpenSSL."""
    sources = ROOT / "Benchmarks/mqload"
    program = ROOT / ".build" / ("mqload-tls" if tls else "mqload")
    if not program.exists() or any(program.stat().st_mtime < file.stat().st_mtime for file in sources.iterdir()):
        program.parent.mkdir(exist_ok=True)
        # Tests may run it, or make it as well, at this moment.
        made = program.with_name(f"mqload-{os.getpid()}")
        more = ["-DMQLOAD_TLS", "-lssl", "-lcrypto"] if tls else []
        if subprocess.run(["cc", "-O2", "-o", made, sources / "mqload.c", "-lpthread", "-lm", *more]).returncode:
            sys.exit(f"{program.name} cannot be built" + (": it needs libssl-dev" if tls else ""))
        made.replace(program)
    return program


def measure(options, start, cell):
    mqload = make_mqload(cell.listener != "mqtt")
    with tempfile.TemporaryDirectory() as directory:
        brokers = start(options, cell, pathlib.Path(directory))
        try:
            command = [*options.pin_load, str(mqload), *cell.arguments.split(), *brokers.arguments(cell), "--json"]
            done = subprocess.run(command, capture_output=True, text=True)
            if done.returncode not in (0, 1):
                sys.exit(f"{' '.join(command)} failed:\n{done.stderr}")
            figures = json.loads(done.stdout)
        finally:
            brokers.stop()
    broken = [word for word in ("lost", "duplicates", "out_of_order", "closed") if figures.get(word)]
    if done.returncode != 0 or broken:
        options.failures.append(f"{' '.join(command)}\n{done.stderr}")
    return figures


def run_in_turn(options: argparse.Namespace, chosen: list[Cell], peers: list, count: int, word: str) -> Runs:
    brokers = [("Dunlin", start_dunlin), *peers]
    results: Runs = {}
    for number in range(count):
        for cell in chosen:
            # Who goes first changes, so that a machine that gets slower or faster favours nobody.
            for name, start in brokers if number % 2 == 0 else reversed(brokers):
                if cell.listener != "mqtt" and getattr(start, "func", start) is start_command:
                    continue
                print(f"{word} {number + 1} of {count}: {cell.name} {name}", file=sys.stderr)
                results.setdefault((cell.name, name), []).append(measure(options, start, cell))
    return results


def compare_with_peers(options, chosen):
    """Prints a table for each peer. Returns whether Dunlin is dearer in any cell."""
    results = run_in_turn(options, chosen, options.peer, options.pairs, "pair")
    dearer = False
    for name, _ in options.peer:
        print(f"| cell | Dunlin | {name} | median ratio | 95 % interval | dearer by more than {options.bound:g} % |")
        print("|---|---|---|---|---|---|")
        for cell in chosen:
            for figure in cell.figures if (cell.name, name) in results else []:
                runs = [results[cell.name, who] for who in ("Dunlin", name)]
                costs = [[run.get(figure.cost, 0) for run in each] for each in runs]
                if min(min(cost) for cost in costs) <= 0:
                    sys.exit(f"{cell.name} took too little to be measured: give more --seconds")
                result = Comparison.of(*costs)
                dearer = dearer or result.is_dearer(options.bound)
                ours, theirs = (figure.show(each) for each in runs)
                print(
                    f"| {cell.heading(figure)} | {ours} | {theirs} | {result.ratio:.3f} "
                    f"| {result.low:.3f} to {result.high:.3f} | {result.verdict(options.bound)} |"
                )
        print()
    return dearer


def rate(value):
    if not value:
        return ""
    return f"{value / 1000:,.0f} k/s" if value >= 10_000 else f"{value / 1000:,.1f} k/s"


def compare_with_mosquitto(options: argparse.Namespace, chosen: list[Cell]) -> None:
    results = run_in_turn(options, chosen, [("mosquitto", start_mosquitto)], options.rounds, "round")
    print("| cell | Dunlin | mosquitto | ratio | target | Dunlin, rate | mosquitto, rate |")
    print("|---|---|---|---|---|---|---|")
    for cell in chosen:
        runs = [results[cell.name, who] for who in ("Dunlin", "mosquitto")]
        for figure in cell.figures:
            ours, theirs = (median(each, figure.cost) for each in runs)
            row = [cell.heading(figure), *map(figure.show, runs), f"{ours / theirs:.2f}" if theirs > 0 else ""]
            row += [cell.verdict(figure, ours, theirs), *(rate(median(each, figure.rate)) for each in runs)]
            print(f"| {' | '.join(row)} |")


def report_failures(options):
    if options.failures:
        print("These runs lost, doubled or reordered messages:", *options.failures, sep="\n\n", file=sys.stderr)
        sys.exit(1)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the Dunlin binary")
    parser.add_argument("--mosquitto", default=shutil.which("mosquitto", path="/usr/sbin:/usr/local/sbin:/usr/bin"))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=1.5, help="publishing time of the closed loops")
    parser.add_argument("--cells", default="", metavar="REGEX", help="only the cells whose name matches")
    parser.add_argument("--pin", action="store_true", help="brokers on core 0, mqload on core 1")
    parser.add_argument("--list", action="store_true", help="names of the cells")
    pairs = parser.add_argument_group("with --peer")
    pairs.add_argument(
        "--peer",
        action="append",
        type=peer,
        default=[],
        metavar="NAME=PATH",
        help="a build of Dunlin, a mosquitto, or the command of any broker with {port} in it; may be repeated",
    )
    pairs.add_argument("--summary", action="store_true", help="one table of all brokers, from --rounds instead of pairs")
    pairs.add_argument("--pairs", type=int, default=15, help="how often both run (default: 15)")
    pairs.add_argument(
        "--bound", type=float, default=2, metavar="PERCENT", help="how much dearer Dunlin may be (default: 2)"
    )
    options = parser.parse_args()
    if options.summary and not options.peer:
        parser.error("--summary takes at least one --peer")
    if options.rounds < 1:
        parser.error("--rounds takes at least 1")
    # With fewer pairs the interval is wider than such a bound, or there is none.
    least = 15 if abs(options.bound) < 10 else 6
    if options.pairs < least:
        parser.error(f"a bound of {options.bound:g} % takes at least {least} pairs")
    names = ["Dunlin", *(name for name, _ in options.peer)]
    if len(set(names)) < len(names):
        parser.error("each --peer takes a name of its own, and not 'Dunlin'")
    options.failures = []
    options.pin_broker = ["taskset", "-c", "0"] if options.pin else []
    options.pin_load = ["taskset", "-c", "1"] if options.pin else []
    chosen = [cell for cell in cells(options.seconds) if re.search(options.cells, cell.name)]
    if options.list:
        print("\n".join(f"{cell.name:16} mqload {cell.arguments}" for cell in chosen))
        return
    if not chosen:
        sys.exit(f"no cell matches '{options.cells}': --list shows them")
    if not shutil.which(options.node):
        sys.exit(f"no broker at {options.node}: `scripts/run` builds it, --node names another")
    if not options.mosquitto and not options.peer:
        sys.exit("no mosquitto: apt-get install mosquitto")
    # What cannot be built shall fail now, not after minutes.
    for cell in chosen:
        make_mqload(cell.listener != "mqtt")

    dearer = False
    if options.summary:
        print(summary(chosen, names, run_in_turn(options, chosen, options.peer, options.rounds, "round")))
    elif options.peer:
        dearer = compare_with_peers(options, chosen)
    else:
        compare_with_mosquitto(options, chosen)
    report_failures(options)
    sys.exit(3 if dearer else 0)


if __name__ == "__main__":
    main()
