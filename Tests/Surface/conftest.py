import shutil

import pytest

from program import BINARY


def pytest_configure(config: pytest.Config) -> None:
    if shutil.which(BINARY) is None:
        raise pytest.UsageError(f"no broker at {BINARY}: build it with `scripts/test build` or set DUNLIN_NODE")
