"""The statistics that `compare.py --peer` computes from its measurements."""

import random
import statistics

import pytest

from paired import Comparison, median_interval


@pytest.mark.parametrize(
    "count, low, high",
    [(6, 1, 6), (8, 1, 8), (9, 2, 8), (15, 4, 12), (20, 6, 15), (30, 10, 21), (100, 40, 61)],
)
def test_the_confidence_interval_of_the_median_matches_the_binomial_table(count, low, high):
    values = list(range(1, count + 1))
    random.Random(count).shuffle(values)
    assert median_interval(values) == (low, high)


@pytest.mark.parametrize("count", range(6))
def test_fewer_than_six_values_are_too_few_for_a_confidence_interval(count):
    with pytest.raises(ValueError, match="too few"):
        median_interval([1.0] * count)


def test_five_values_are_enough_for_a_90_percent_confidence_interval():
    assert median_interval([3, 1, 2, 5, 4], confidence=0.9) == (1, 5)


@pytest.mark.parametrize("count", [6, 15, 40])
def test_the_interval_contains_the_true_median_in_95_of_100_cases(count):
    """This holds even with the long tail that other work on the machine adds to measurements."""
    chance = random.Random(16)
    cases = 4000
    held = 0
    for _ in range(cases):
        low, high = median_interval([chance.lognormvariate(0, 0.5) for _ in range(count)])
        held += low <= 1 <= high
    # The true share is at least 0.95. The margin is four standard deviations for 4,000 cases.
    assert held / cases > 0.95 - 4 * (0.95 * 0.05 / cases) ** 0.5


def test_ratios_are_computed_per_pair_so_that_machine_drift_cancels_out():
    """The machine becomes three times slower during the run, for both brokers."""
    theirs = [1 + number / 7 for number in range(15)]
    ours = [1.1 * cost for cost in theirs]
    result = Comparison.of(ours, theirs)
    assert (result.ratio, result.low, result.high) == pytest.approx((1.1, 1.1, 1.1))


def test_three_outliers_in_fifteen_pairs_do_not_change_the_verdict():
    quiet = [1.0 + number / 10_000 for number in range(12)]
    result = Comparison.of([*quiet, 9, 9, 9], [1] * 15)
    assert result.high < 1.02
    assert result.verdict(2) == "no"


@pytest.mark.parametrize(
    "low, high, verdict",
    [(1.021, 1.2, "**yes**"), (1.02, 1.2, "not shown"), (0.9, 1.03, "not shown"), (0.9, 1.02, "no"), (0.3, 0.4, "no")],
)
def test_a_result_is_slower_only_if_its_whole_interval_exceeds_the_bound(low, high, verdict):
    result = Comparison(statistics.mean([low, high]), low, high)
    assert result.verdict(2) == verdict
    assert result.is_dearer(2) == (verdict == "**yes**")
