"""Swift code in the DocC catalogs and the manual is taken from Examples, which scripts/examples compiles."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
CATALOGS = sorted(ROOT.glob("Sources/*/*.docc"))
PAGES = sorted(page for folder in [*CATALOGS, ROOT / "docs"] for page in folder.rglob("*.md"))


def snippets(page: Path) -> list[str]:
    return re.findall(r"^```swift\n(.*?)^```", page.read_text(), re.MULTILINE | re.DOTALL)


def unindented(code: str) -> str:
    return "".join(f"\n{line.strip()}" for line in code.splitlines()) + "\n"


def is_compiled(snippet: str) -> bool:
    if snippet.startswith("// Package.swift"):
        # The examples have one manifest for all targets, so only the product names can be compared.
        products = re.findall(r"\.product\(.*?\)", snippet)
        manifest = (ROOT / "Examples/Package.swift").read_text()
        return bool(products) and all(product in manifest for product in products)
    sources = ROOT.glob("Examples/Sources/**/*.swift")
    return any(unindented(snippet) in unindented(source.read_text()) for source in sources)


@pytest.mark.parametrize("page", [page for page in PAGES if snippets(page)], ids=lambda p: str(p.relative_to(ROOT)))
def test_each_snippet_is_an_excerpt_of_an_example(page):
    assert [snippet for snippet in snippets(page) if not is_compiled(snippet)] == []


def test_each_library_has_a_catalog_with_an_example():
    found = {catalog.stem for catalog in CATALOGS if any(snippets(page) for page in catalog.glob("*.md"))}
    assert found >= {"Dunlin", "DunlinClient", "LocalBroker", "Protocol"}


def test_the_check_rejects_code_that_is_in_no_example():
    assert is_compiled("import Dunlin\n")
    assert not is_compiled("import Dun\n")
    assert not is_compiled('// Package.swift\n.product(name: "Server", package: "dunlin")\n')
