"""The Swift libraries as items of the surface: their public names, and the examples that use them."""

import hashlib
import re
from pathlib import Path

from surface import Surface
from swift_source import declarations


def public_names(texts: list[str]) -> Surface:
    """The public declarations in these files, without their signatures."""
    return {f"swift {one.name}": () for one in declarations(texts) if one.is_public and one.kind != "extension"}


def library(root: Path) -> Surface:
    """`scripts/test --full` compiles the examples, so an unchanged example guards the signatures that it uses."""
    surface = public_names([path.read_text() for path in sorted((root / "Sources").rglob("*.swift"))])
    for folder in sorted((root / "Examples/Sources").iterdir()):
        text = "".join(path.read_text() for path in sorted(folder.glob("*.swift")))
        code = re.sub(r"(?m)^\s*//.*|\s", "", text)
        surface[f"example {folder.name}"] = (f"code {hashlib.sha256(code.encode()).hexdigest()[:12]}",)
    return surface
