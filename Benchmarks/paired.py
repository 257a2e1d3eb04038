"""Compares two brokers from paired measurements: the median of their ratios, and its confidence interval."""

import statistics
from collections.abc import Sequence
from dataclasses import dataclass
from math import comb


def median_interval(values: Sequence[float], confidence: float = 0.95) -> tuple[float, float]:
    """The ends of an interval that holds the true median with this confidence or a little more.

    They are two of the values themselves. Each value lies below the true median with a chance of one half, so how many
    do is binomial, whatever distribution the values have. The outliers of a busy machine do not widen it.
    """
    count = len(values)
    outside = 0
    # The number of values that can be excluded at each end.
    spare = 0
    while spare <= count // 2 and 2 * (outside + comb(count, spare)) <= (1 - confidence) * 2**count:
        outside += comb(count, spare)
        spare += 1
    if spare == 0:
        raise ValueError(f"{count} values are too few for a confidence of {confidence:g}")
    ordered = sorted(values)
    return ordered[spare - 1], ordered[count - spare]


@dataclass(frozen=True)
class Comparison:
    """Our cost against a peer's, from runs in pairs."""

    ratio: float
    low: float
    high: float

    @classmethod
    def of(cls, ours: Sequence[float], theirs: Sequence[float]) -> "Comparison":
        ratios = [our / their for our, their in zip(ours, theirs, strict=True)]
        return cls(statistics.median(ratios), *median_interval(ratios))

    def is_dearer(self, percent: float) -> bool:
        """Whether the whole interval lies above the bound. An interval that contains the bound is inconclusive."""
        return self.low > 1 + percent / 100

    def verdict(self, percent: float) -> str:
        if self.is_dearer(percent):
            return "**yes**"
        return "no" if self.high <= 1 + percent / 100 else "not shown"
