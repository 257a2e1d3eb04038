"""Dependency rules that the compiler cannot enforce, because they apply to parts of a module."""

import itertools
import re
from pathlib import Path

import pytest

SOURCES = Path(__file__).resolve().parents[2] / "Sources"

# Only top-level declarations count: a nested type is named through the type that contains it.
DECLARATION = re.compile(r"^(?:@?\w+ )*(?:class|struct|enum|protocol|actor|typealias) (\w+)", re.MULTILINE)


def swift_files(folder: Path) -> list[Path]:
    found = sorted(folder.rglob("*.swift"))
    assert found, f"{folder} has no Swift files"
    return found


def declared_in(*folders: Path) -> str:
    """A pattern that matches the name of any type declared in the folders."""
    texts = [path.read_text() for folder in folders for path in swift_files(folder)]
    names = {name for text in texts for name in DECLARATION.findall(text)}
    assert names, f"{folders} declare no types"
    return "|".join(sorted(names))


def uses(pattern: str, folder: str) -> list[str]:
    """The places outside comment lines where an identifier matches the pattern."""
    return [
        f"{path.relative_to(SOURCES)}:{number}: {name}"
        for path in swift_files(SOURCES / folder)
        for number, line in enumerate(path.read_text().splitlines(), start=1)
        if not line.lstrip().startswith("//")
        for name in re.findall(rf"\b(?:{pattern})\b", line)
    ]


@pytest.mark.parametrize("folder", ["Cluster/Runtime/Link", "Cluster/Core/Link", "Cluster/Core/Frames"])
def test_the_link_transport_uses_no_failover_or_migration_type(folder: str) -> None:
    pattern = declared_in(*SOURCES.rglob("Failover"), *SOURCES.rglob("Migration"))
    assert uses(pattern, "Cluster/Runtime/Replication"), "the search misses known uses"
    assert uses(pattern, folder) == []


@pytest.mark.parametrize("layer", ["Replication", "Requests", "Check"])
def test_the_link_transport_uses_no_type_of_a_higher_layer(layer: str) -> None:
    assert uses(declared_in(SOURCES / "Cluster/Runtime" / layer), "Cluster/Runtime/Link") == []


def test_only_the_link_transport_extends_the_link_hub() -> None:
    """Through such members the transport could use a higher layer without naming its types."""
    assert uses("extension LinkHub", "Cluster") == uses("extension LinkHub", "Cluster/Runtime/Link")


@pytest.mark.parametrize("shell", ["Cluster", "Bridge"])
def test_core_folders_use_no_event_loop_channel_or_logger(shell: str) -> None:
    pattern = r"\w*EventLoop\w*|\w*Channel\w*|Logger|NIOPosix"
    assert uses(pattern, f"{shell}/Runtime"), "the search misses known uses"
    assert uses(pattern, f"{shell}/Core") == []


def test_bridge_core_has_no_clock_or_random_generator() -> None:
    pattern = r"now(?=\(\))|ContinuousClock|SystemRandomNumberGenerator|Task"
    assert uses(pattern, "Bridge/Runtime"), "the search misses known uses"
    assert uses(pattern, "Bridge/Core") == []


@pytest.mark.parametrize(
    ("folder", "modules"),
    [("Bridge/Core", "LocalBroker|Cluster|Gossip"), ("Bridge/Runtime", "Cluster|DunlinControl|Gossip")],
)
def test_bridges_import_no_higher_module(folder: str, modules: str) -> None:
    """Such an import compiles whenever the other module happens to have been built first."""
    pattern = f"import (?:{modules})"
    assert uses(pattern, "Dunlin"), "the search misses known uses"
    assert uses(pattern, folder) == []


BROKER_LAYERS = [
    "Messaging/Utilities",
    "Messaging/Message",
    "Messaging/Routing",
    "Messaging/Retained",
    "Messaging/Queue",
    "Security/Access",
]


@pytest.mark.parametrize("layer", BROKER_LAYERS)
def test_no_broker_layer_uses_a_type_from_a_higher_layer(layer: str) -> None:
    """Only the public configuration and its error, whose names are released, may be used from above."""
    broker = SOURCES / "LocalBroker"
    allowed = {broker / lower for lower in BROKER_LAYERS[: BROKER_LAYERS.index(layer) + 1]}
    higher = {path.parent for path in swift_files(broker) if allowed.isdisjoint(path.parents)} - {broker}
    names = declared_in(*higher)
    pattern = rf"(?<![.\"])(?!BrokerConfiguration\b|BrokerError\b)(?:{names})"
    assert uses(pattern, "LocalBroker/Sessions/Delivery"), "the search misses known uses"
    assert uses(pattern, f"LocalBroker/{layer}") == []


@pytest.mark.parametrize(
    ("owner", "parts"),
    [
        ("Connection", "Login ClientAuthorization Suspension PendingAcknowledgements SendBuffer ReceiveBuffer"),
        ("Shard", "SessionTable WillStore FlushQueue BufferPool ShardClock RetainedPublishers"),
    ],
)
def test_component_types_do_not_refer_to_the_type_that_owns_them(owner: str, parts: str) -> None:
    files = tuple(f"/{part}.swift:" for part in parts.split())
    assert all(any((SOURCES / "LocalBroker").rglob(f"{part}.swift")) for part in parts.split())
    places = uses(f"{owner}|{owner.lower()}", "LocalBroker")
    assert places, "the search misses known uses"
    assert [place for place in places if any(file in place for file in files)] == []


def test_a_session_field_is_changed_only_in_the_folder_of_its_section() -> None:
    broker = SOURCES / "LocalBroker"
    session = (broker / "Sessions/Session/Session.swift").read_text()
    sections = re.findall(r"// MARK: (\w+/\w+)\n(.*?)(?=// MARK|    init)", session, re.DOTALL)
    assert sections
    for folder, text in sections:
        for field in re.findall(r"^    var (\w+)", text, re.MULTILINE):
            access = rf"(?:session|member|old|current|\$0)\??\.{field}\b"
            change = re.compile(rf"(?<!\w)(?<!item\.){access}\??(?: [-+]?= |\.(?:append|insert|take)\b)|&{access}")
            changers = {path.parent for path in swift_files(broker) if change.search(path.read_text())}
            assert changers == {broker / folder}, field


def test_module_diagram_matches_the_package() -> None:
    manifest = (SOURCES.parent / "Package.swift").read_text()
    targets = dict(re.findall(r'\.(?:target|executableTarget)\(\s*name: "(\w+)",\s*dependencies: \[([^]]*)', manifest))
    del targets["TestSupport"]
    direct = {name: set(re.findall(r'"(\w+)"', text)) & set(targets) for name, text in targets.items()}

    def indirect(name: str) -> set[str]:
        return {lower for other in direct[name] for lower in direct[other] | indirect(other)}

    lines = (SOURCES.parent / "ARCHITECTURE.md").read_text().splitlines()
    drawn = {arrow for line in lines for arrow in itertools.pairwise(line.strip().split(" --> "))}
    assert drawn == {(name, other) for name in direct for other in direct[name] - indirect(name)}
