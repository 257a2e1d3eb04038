"""The table of `compare.py --summary`."""

from cells import cells, summary


def rows(name, **runs):
    chosen = [cell for cell in cells(1) if cell.name == name]
    return summary(chosen, ["ours", "a", "b"], {(name, who): each for who, each in runs.items()}).splitlines()[2:]


def test_each_summary_ratio_uses_the_best_other_broker_for_that_metric():
    def runs(latency, *costs):
        return [{"cpu_us_per_unit": cost, "lat_us_p99": latency} for cost in costs]

    cost, latency = rows("open-q0", ours=runs(30, 9, 1, 2), a=runs(20, 4), b=runs(10, 8))
    assert cost.endswith("| 2.00 µs | 4.00 µs | 8.00 µs | 0.50 |")
    assert latency.endswith("p99 of latency | 30.00 µs | 20.00 µs | 10.00 µs | 3.00 |")


def test_the_summary_shows_no_ratio_without_another_broker():
    assert rows("tls-memory", ours=[{"rss_bytes_per_connection": 2048}])[0].endswith("| 2.00 KiB |  |  |  |")


def test_the_summary_shows_the_percentage_of_resumed_tls_sessions():
    assert (
        "5.00 µs (12.5 % resumed)" in rows("tls-reconnect", ours=[{"cpu_us_per_unit": 5, "resumed_percent": 12.5}])[1]
    )
