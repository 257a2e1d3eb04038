"""The run order, arithmetic and exit status of `production.py`, with fixed measurements."""

import sys

import pytest

import production

NEW = ["--node", f"new={sys.executable}", "--nodes", "3", "--loads", "1000", "--delays", "5"]
RESULT = {
    "cpu_us_per_unit": 100,
    "rate": 1000,
    "written_bytes_per_unit": 2000,
    "switches_per_unit": 4,
    "ack_us_p50": 1500,
    "ack_us_p99": 9000,
}


def test_the_production_benchmark_alternates_its_runs_and_prints_medians_and_ratios(monkeypatch, capsys):
    costs = {"NATS data": [1200] * 3, "new memory": [200] * 3, "new data": [900, 300, 250]}
    order = []

    def measure(options, scenario, variant):
        order.append(f"{variant.name} {variant.storage}")
        return RESULT | {"cpu_us_per_unit": costs[order[-1]].pop()}

    monkeypatch.setattr(production, "measure", measure)
    assert production.main([*NEW, "--nats", sys.executable, "--rounds", "3"]) == 0
    assert order == [*costs, *reversed(costs), *costs]
    lines = capsys.readouterr().out.splitlines()
    assert [line.count("|") for line in lines] == [15] * 5
    assert lines[-1] == "| 3 | 1000 | 5 | new | data | 1,000 | 300 | 2.00 | 4.00 | 1.5 | 9.0 | 172.8 | 1.50 | 0.25 |"


def test_the_production_benchmark_continues_after_a_failed_run_and_exits_with_1(monkeypatch, capsys):
    def measure(options, scenario, variant):
        if variant.storage == "memory":
            raise production.RunFailed("lost 1")
        return RESULT

    monkeypatch.setattr(production, "measure", measure)
    assert production.main(NEW) == 1
    output = capsys.readouterr()
    assert "lost 1" in output.err
    assert "| new | data |" in output.out and "| new | memory |" not in output.out


@pytest.mark.parametrize(
    "arguments",
    [NEW, ["--loads", "0"], ["--rounds", "0"], ["--delays", "-1"], ["--nats", sys.executable, "--nodes", "1"]],
)
def test_the_production_benchmark_rejects_invalid_options(arguments):
    with pytest.raises(SystemExit, match="2"):
        production.parse_options([*NEW, *arguments])
