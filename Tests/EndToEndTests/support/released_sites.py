"""Writes the files that `init` and `join` give a gateway pair with an uplink, and the invitation between the two.

Run it as root, once for each release. The keys protect nothing else, and the certificates do not expire.
"""

import contextlib
import sys
import tempfile
from pathlib import Path

from support.network import Network
from support.released_data import FOLDER, release
from support.site import SiteHost

SITES: Path = FOLDER.with_name("released_sites")
INVITATION: str = "invitation"
VIRTUAL: str = "10.0.0.100"
DNS_NAME: str = "mqtt.example.org"
# Nothing listens on the uplink's port.
INIT: str = f"""
echo 'of no use elsewhere' >/run/password
dunlin init --no-start --hosts 10.0.0.1,10.0.0.2 --virtual-address {VIRTUAL} --dns-name {DNS_NAME} \\
    --uplink-to mqtt://127.0.0.1:1 --uplink-client-id site7 --uplink-out 'plant/#' \\
    --uplink-user site7 --uplink-password-file /run/password
"""
# The owner, group and mode of each file, which git does not store.
FILES: dict[str, str] = {
    "/etc/dunlin/ca.key": "root dunlin 600",
    "/etc/dunlin/ca.pem": "root dunlin 644",
    "/etc/dunlin/dunlin.env": "root dunlin 600",
    "/etc/dunlin/dunlin.yaml": "root dunlin 640",
    "/etc/dunlin/server.key": "root dunlin 640",
    "/etc/dunlin/server.pem": "root dunlin 640",
    "/etc/dunlin/uplink-password": "root dunlin 640",
    "/etc/keepalived/keepalived.conf": "root root 644",
    "/var/lib/dunlin/cluster.keys": "dunlin dunlin 600",
}


def restore(host: SiteHost, sample: Path) -> None:
    """Installs one host's files, and starts its services."""
    script: list[str] = ["systemctl stop dunlin", "find /var/lib/dunlin -mindepth 1 -delete"]
    if "/usr/local/bin/node" in (sample / "keepalived.conf").read_text():
        # The upgrade notes keep the program's former name as a link.
        script.append("ln -sf dunlin /usr/local/bin/node")
    for path, access in FILES.items():
        owner, group, mode = access.split()
        script.append(f"install -o {owner} -g {group} -m {mode} '{sample / Path(path).name}' {path}")
    host.run("\n".join([*script, "systemctl start dunlin", "systemctl start keepalived"]))


def write(folder: Path, target: Path) -> None:
    with contextlib.ExitStack() as stack:
        network = Network(2)
        stack.callback(network.stop)
        hosts: dict[str, SiteHost] = {}
        for machine in network.hosts:
            machine.address = f"10.0.0.{machine.number}"
            machine.ip("address", "flush", "dev", "eth0")
            machine.ip("address", "add", f"{machine.address}/24", "dev", "eth0")
            name = f"gw{machine.number}"
            hosts[name] = SiteHost(folder / name, name, machine)
            stack.callback(hosts[name].destroy)
            hosts[name].install()
        hosts["gw1"].run(f"{INIT}systemctl restart dunlin")
        invitation: str = hosts["gw1"].run("dunlin invite")
        hosts["gw2"].run("dunlin join --no-start -", invitation)
        for name, host in hosts.items():
            found = host.run(f"stat -c '%n %U %G %a' /etc/dunlin/* {' '.join(FILES)}").splitlines()
            assert dict(line.split(" ", 1) for line in found) == FILES, found
            (target / name).mkdir(parents=True)
            for path in FILES:
                (target / name / Path(path).name).write_text(host.run(f"cat {path}"))
        (target / INVITATION).write_text(invitation)


def main() -> None:
    target: Path = SITES / release()
    if target.exists():
        sys.exit(f"{target} exists, and a release's sample is never replaced")
    with tempfile.TemporaryDirectory() as folder:
        write(Path(folder), target)


if __name__ == "__main__":
    main()
