"""The tables that `publish.py` renders, and its handling of saved results, with fixed measurements."""

import re
import shutil
import sys

import pytest

import cluster_size
import publish
from harness import published_tables
from harness.published_tables import block_names, duration, number, render, rewrite

ORIGIN = {
    "dunlin": "1.0.0",
    "nats": "2.0.0",
    "mosquitto": "3.0.0",
    "system": "Linux",
    "processor": "CPU",
    "cores": "2",
}
ARGUMENTS = [word for flag in ("--node", "--nats", "--mosquitto") for word in (flag, sys.executable)]


def runs(*costs, **fields):
    return [{"cpu_us_per_unit": cost, "rate": 1000, "ack_us_p50": 1500, "ack_us_p99": 9000} | fields for cost in costs]


def write_case(nodes, delay, write_delay, written):
    (run,) = runs(500, rate=20, written_bytes_per_unit=nodes * written)
    return {"nodes": nodes, "delay_ms": delay, "write_delay_ms": write_delay, "run": run}


def move(seconds):
    sizes = {"source": (8, 300), "destination": (12, 100)}
    nodes = {name: {"memory_extra_mib": memory, "disk_peak_mib": disk} for name, (memory, disk) in sizes.items()}
    return nodes | {"seconds": seconds}


RAW = {
    "cluster": {
        "rows": [
            {"load": "saturated", "delay_ms": 5, "runs": {"Dunlin": runs(12), "NATS": runs(380)}},
            {"load": "1000", "delay_ms": 50, "runs": {"Dunlin": runs(900, 400, 300), "NATS": runs(1000, 1234, 2000)}},
            {"load": "20000", "delay_ms": 50, "runs": {"Dunlin": runs(60)}},
        ]
    },
    "writes": {
        "rows": [write_case(nodes, *case) for nodes in (2, 1) for case in ((5, 0, 20), (50, 0, 5000), (50, 1000, 300))]
    },
    "devices": {
        "other_rate": 1000,
        "waiting": {"rate_alone": 1400, "rate_alongside": 1100},
        "written_kb": {"queued-qos1": 9, "retained-qos0": 1, "sensor": 15},
        "logins": {"first_ms": 36, "after_failover_ms": 0.4},
    },
    "mosquitto": {
        cell: {
            "Dunlin": runs(75, rss_bytes_per_connection=39 * 1024),
            "mosquitto": runs(50, rss_bytes_per_connection=5120),
        }
        for cell in [*published_tables.MOSQUITTO_ROWS, "tls-memory"]
    },
    "idle": {
        name: {"wakeups_per_second": 25, "cpu_ms_per_second": 2, "resident_mib": 5 * size, "private_mib": size}
        for name, size in {"Dunlin": 7, "mosquitto": 1}.items()
    },
    "restart": {
        "sessions": 1024,
        "retained": 2048,
        "messages": 10_000,
        "steps": {
            name: {"seconds": 0.5, "resident_mib": size}
            for name, size in {"empty": 40, "sessions": 41, "retained": 42, "queued": 50}.items()
        },
    },
    "failover": {
        "killed": [0.03, 0.01, 0.02],
        "disconnected": [2.3],
        "sessions": 10_000,
        "resumed": {"first_seconds": 0.2},
        "adopted": {"seconds": 5},
    },
    "deep-queue": {"megabytes": 200, "failover": move(20), "migration": move(10)},
    "bridge": {
        "drain": {"messages": 72_000, "window": 1000, "round_trip_ms": 100, "seconds": 7.7},
        "takeover": {"seconds": 2.5},
    },
    "import": {"retained": 100, "queued": 900, "seconds": 1, "node_extra_mib": 0, "command_mib": 30},
}


@pytest.mark.parametrize(
    "value, shown", [(0, "0"), (0.0123, "0.012"), (1.26, "1.3"), (59.4, "59"), (391.2, "391"), (19_987, "20,000")]
)
def test_published_benchmark_numbers_are_rounded(value, shown):
    assert number(value) == shown


def test_published_durations_use_a_unit_that_suits_their_size():
    assert [duration(seconds) for seconds in (0.0195, 2.27, 3600)] == ["20 ms", "2.3 s", "60 minutes"]


@pytest.mark.parametrize(
    "block, row",
    [
        ("cluster", "| 1,000/s | 50 ms | Dunlin | 1,000 | 400 | 1.5 / 9.0 |"),
        ("writes", "| 5 ms | under 0.1 | under 0.1 |"),
        ("writes", "| 50 ms | 8.6 | 17.3 |"),
        ("mosquitto", "| New TCP connection | 75 | 50 | 1.50 |"),
        ("idle", "| Of that, private memory (MiB) | 7.0 | 1.0 |"),
        ("memory", "| Offline session with one subscription | 1.0 KiB |  |"),
        ("memory", "| Retained message of 100 bytes | 0.50 KiB |  |"),
        ("failover", "| 20 ms (at most 30 ms in 3 runs) |"),
        ("deep-queue", "| Failover | 20 s | 12 MiB | 315 MB |"),
        ("headline", "| 400 µs | NATS 2.0.0: 1,230 µs |"),
        ("sizing", "| 0.010 cores | 0.40 cores | 1.2 cores |"),
        ("sizing", "| 44 MiB | 240 MiB | 2,040 MiB |"),
    ],
)
def test_published_tables_show_medians_and_derived_values(block, row):
    assert row in render(RAW, ORIGIN)[block]


def test_every_generated_block_appears_on_exactly_one_page_and_has_rows_of_equal_width():
    blocks = render(RAW, ORIGIN)
    names = [name for page in publish.PAGES for name in block_names((publish.ROOT / page).read_text())]
    assert sorted(names) == sorted(blocks)
    assert all(len({line.count("|") for line in block.splitlines()}) == 1 for block in blocks.values())


def test_the_table_of_cluster_sizes_and_the_published_tables_are_rewritten_independently():
    page = cluster_size.PAGE.read_text()
    sizes = rewrite(page, {"cluster-size": "new sizes"}, cluster_size.MARKER)
    assert sizes.count("new sizes") == 1 and block_names(sizes) == block_names(page)
    assert "new sizes" in rewrite(sizes, render(RAW, ORIGIN))


def test_rewriting_a_page_changes_only_the_text_between_its_markers():
    page = "before\n<!-- measured: a -->\nold\n<!-- end -->\nbetween\n<!-- measured: b -->\n<!-- end -->\nafter\n"
    blocks = {"a": r"one \1", "b": "two"}
    rewritten = rewrite(page, blocks)
    assert re.sub("<!--.*-->", "", rewritten).split() == ["before", "one", r"\1", "between", "two", "after"]
    assert rewrite(rewritten, blocks) == rewritten


@pytest.mark.parametrize(
    "page", ["<!-- measured: c -->\n<!-- end -->\n", "<!-- measured: a -->\ntext\n<!-- measured: a -->\n<!-- end -->\n"]
)
def test_an_unknown_or_unterminated_block_is_an_error(page):
    with pytest.raises(ValueError):
        rewrite(page, {"a": ""})


@pytest.fixture
def tree(tmp_path, monkeypatch):
    """A copy of the pages, for which each part returns its fixed result."""
    for page in publish.PAGES:
        (tmp_path / page).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(publish.ROOT / page, tmp_path / page)
    monkeypatch.setattr(publish, "ROOT", tmp_path)
    monkeypatch.setattr(publish, "describe", lambda setup: ORIGIN)
    monkeypatch.setattr(publish, "prepare_for_network_failures", lambda: None)
    for name in publish.PARTS:
        monkeypatch.setitem(publish.PARTS, name, lambda setup, name=name: RAW[name])
    return tmp_path


def is_published(tree):
    return "NATS 2.0.0" in (tree / "README.md").read_text()


def test_a_failed_benchmark_part_can_be_rerun_alone_to_complete_the_results(tree, monkeypatch, capsys):
    with monkeypatch.context() as patch:
        patch.setitem(publish.PARTS, "writes", lambda setup: sys.exit("lost a message"))
        assert publish.main(ARGUMENTS) == 1
    assert "--parts writes\n" in capsys.readouterr().err and not is_published(tree)
    assert publish.main([*ARGUMENTS, "--parts", "writes"]) == 0
    assert is_published(tree)


def test_a_failed_rerun_of_a_benchmark_part_does_not_reuse_its_previous_result(tree, monkeypatch):
    assert publish.main(ARGUMENTS) == 0
    monkeypatch.setitem(publish.PARTS, "bridge", lambda setup: sys.exit("lost a message"))
    assert publish.main([*ARGUMENTS, "--parts", "bridge"]) == 1


def test_results_of_different_builds_are_not_combined(tree, monkeypatch):
    assert publish.main(ARGUMENTS) == 0
    monkeypatch.setattr(publish, "describe", lambda setup: ORIGIN | {"binaries": "other"})
    assert publish.main([*ARGUMENTS, "--parts", "bridge"]) == 1


def test_a_trial_benchmark_run_leaves_the_manual_unchanged(tree):
    assert publish.main([*ARGUMENTS, "--trial"]) == 0
    assert is_published(tree / ".build/published-trial") and not is_published(tree)
