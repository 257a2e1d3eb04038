import os
import shutil
import ssl
import subprocess

import pytest

# Failed assertions in shared code then show their values.
pytest.register_assert_rewrite("support")

from support.cluster import Cluster
from support.dunlin import BINARY, ENVIRONMENT, FULL, ROOT, Load, require, unique
from support.network import Network, enter_own_namespace, namespaces_possible
from support.node_process import take_failures
from support.tiers import default_tier


def strict_context(*arguments, create=ssl.create_default_context, **options):
    """Verifies certificates as Python 3.13 does, so that older versions refuse the same ones."""
    context = create(*arguments, **options)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    return context


def pytest_configure(config):
    ssl.create_default_context = strict_context
    if shutil.which(BINARY) is None:
        raise pytest.UsageError(f"no broker at {BINARY}: build it with `scripts/test build` or set DUNLIN_NODE")
    # One of several processes that run tests at the same time: addresses, ports and connections are its own.
    if hasattr(config, "workerinput"):
        enter_own_namespace()


def pytest_xdist_auto_num_workers():
    """What `-n auto` means: tests at the same time only where none can be in the way of another."""
    # Tests spend most of their time waiting, so there are more workers than cores.
    return min(2 * os.cpu_count(), 12) if namespaces_possible() else 0


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not FULL:
        selected = default_tier(items)
        config.hook.pytest_deselected(items=list(set(items) - set(selected)))
        items[:] = selected


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    """A failed test shows the logs of its nodes."""
    report = yield
    if report.failed and call.excinfo is not None:
        for node in getattr(item.session, "dunlin_nodes", []):
            if node.log_path.exists():
                report.sections.append((f"log of {node.name}", "\n".join(node.log().splitlines()[-60:])))
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call():
    """A node that has crashed or exited unexpectedly fails the test."""
    try:
        return (yield)
    finally:
        if failures := take_failures():
            pytest.fail("\n".join(failures), pytrace=False)


pytest_runtest_teardown = pytest_runtest_call


@pytest.fixture(scope="session", autouse=True)
def default_state_home(tmp_path_factory):
    """Keeps the nodes that shared fixtures start without `--data` out of the user's home directory."""
    os.environ["XDG_STATE_HOME"] = ENVIRONMENT["XDG_STATE_HOME"] = str(tmp_path_factory.mktemp("state"))


@pytest.fixture(autouse=True)
def state_home(default_state_home, tmp_path_factory, monkeypatch):
    """A node that is started without `--data` finds no data of another test."""
    path = tmp_path_factory.getbasetemp() / unique("state")
    monkeypatch.setenv("XDG_STATE_HOME", str(path))
    monkeypatch.setitem(ENVIRONMENT, "XDG_STATE_HOME", str(path))
    return path


@pytest.fixture
def cluster(request, tmp_path):
    nodes = request.session.dunlin_nodes = []
    cluster = Cluster(tmp_path, nodes)
    yield cluster
    cluster.stop()


@pytest.fixture
def network(request):
    """As many hosts as the test's parameter says, on a network of their own."""
    require(namespaces_possible(), "network namespaces need root and iproute2")
    network = Network(request.param)
    yield network
    network.stop()


@pytest.fixture
def seed():
    """For what is left to chance. A failure shows it."""
    seed = int(os.environ.get("DUNLIN_CRASH_SEED") or 1)
    print(f"seed {seed}")
    return seed


@pytest.fixture(scope="module")
def shared_cluster(request, tmp_path_factory):
    """For tests that only use nodes: one cluster for the whole file."""
    nodes = request.session.dunlin_nodes = []
    cluster = Cluster(tmp_path_factory.mktemp("cluster"), nodes)
    yield cluster
    cluster.stop()


@pytest.fixture(scope="module")
def one(shared_cluster):
    return shared_cluster.grow(1)[0]


@pytest.fixture(scope="module")
def two(shared_cluster):
    return shared_cluster.grow(2)


@pytest.fixture(scope="module")
def three(shared_cluster):
    return shared_cluster.grow(3)


@pytest.fixture(scope="session")
def mqload_binary():
    source = ROOT / "Benchmarks/mqload/mqload.c"
    binary = ROOT / ".build/mqload"
    if not binary.exists() or binary.stat().st_mtime < source.stat().st_mtime:
        binary.parent.mkdir(exist_ok=True)
        # Other tests may run it, or make it as well, at this moment.
        made = binary.with_name(f"{binary.name}-{os.getpid()}")
        subprocess.run(["cc", "-O2", "-o", made, source, "-lpthread", "-lm"], check=True)
        made.replace(binary)
    return binary


@pytest.fixture
def mqload(mqload_binary):
    """Starts load generators; none outlives the test."""
    loads = []

    def start(*arguments):
        loads.append(Load(mqload_binary, *arguments))
        return loads[-1]

    yield start
    for load in loads:
        load.cancel()
