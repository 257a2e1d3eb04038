"""The manual's command blocks, and hosts to run them on."""

import contextlib
import re
import shutil
import subprocess

import pytest

from support.dunlin import ROOT, require
from support.gateways import OWN_RUN, Gateway


def blocks(text: str, language: str = "sh") -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


@pytest.fixture
def servers(network, tmp_path):
    """All hosts but the last, with the service installed and the addresses that the recipe uses."""
    require(shutil.which("systemd-sysusers"), "no systemd on this machine")
    installation = blocks((ROOT / "docs/operations/installation.md").read_text())
    (install,) = [block for block in installation if "systemd-sysusers" in block]
    for host in network.hosts:
        host.address = f"10.0.0.{host.number}"
        host.ip("address", "flush", "dev", "eth0")
        host.ip("address", "add", f"{host.address}/24", "dev", "eth0")
    with contextlib.ExitStack() as stack:
        found = []
        for host in network.hosts[:-1]:
            folder = tmp_path / f"host{host.number}"
            server = Gateway(folder, folder.name, host)
            stack.callback(server.stop)
            require(server.is_ready, "nothing can be mounted here")
            subprocess.run([*server.prefix, "sh", "-euc", OWN_RUN, "sh", folder / "upper"], check=True)
            server.run(install)
            (tmp_path / host.address).symlink_to(server.run("pwd").strip())
            found.append(server)
        yield found
