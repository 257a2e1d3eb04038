"""Benchmarks/bounds.py evaluates the measurements that end-to-end tests record."""

import re
import runpy

import pytest

from bounds import BOUNDS, TESTS, main

record = runpy.run_path(str(TESTS / "support/measurements.py"))["record"]
NAME, LIMIT, _ = BOUNDS[0]


@pytest.mark.parametrize(
    "values, status, result", [([0, LIMIT], 0, "ok"), ([0, LIMIT + 1, 0], 1, "EXCEEDED"), ([], 1, "MISSING")]
)
def test_a_bound_is_compared_with_the_highest_recorded_value(tmp_path, monkeypatch, capsys, values, status, result):
    path = str(tmp_path / "measurements")
    monkeypatch.setenv("DUNLIN_MEASUREMENTS", path)
    record(BOUNDS[1].name, 1e9)
    for value in values:
        record(NAME, value)
    assert main(["--evaluate", path, "--filter", NAME]) == status
    rows = capsys.readouterr().out.splitlines()[2:]
    assert rows == [f"| {NAME} | {max(values, default='-')} | {LIMIT} | {result} |"]


def test_a_filter_that_matches_no_bound_is_an_error():
    with pytest.raises(SystemExit, match="2"):
        main(["--filter", "no such bound"])


def test_a_corrupt_measurement_is_reported_with_its_line_number(tmp_path):
    path = tmp_path / "measurements"
    path.write_text("{}\n")
    with pytest.raises(SystemExit, match="line 1"):
        main(["--evaluate", str(path)])


def test_the_table_of_bounds_matches_the_measurements_that_the_tests_record():
    sources = {str(path.relative_to(TESTS)): path.read_text() for path in TESTS.rglob("*.py")}
    assert set(re.findall(r'\brecord\(\s*"([^"]+)"', "".join(sources.values()))) == {bound.name for bound in BOUNDS}
    for bound in BOUNDS:
        file, _, function = bound.test.partition("::")
        assert (f"def {function}(" if function else "def test_") in sources[file]
