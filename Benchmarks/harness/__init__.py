"""The code that the benchmark commands share."""
