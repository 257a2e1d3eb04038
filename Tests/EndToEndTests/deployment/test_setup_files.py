"""The files that `node init` and `node join` write with `--directory`."""

import base64
import hashlib
import json
import subprocess

import pytest

from support.dunlin import BINARY, ENVIRONMENT, PATIENCE

pytestmark = pytest.mark.parametrize("network", [2], indirect=True)


class Directory:
    def __init__(self, host, path):
        self.host, self.path = host, path

    def run(self, command, *words, typed="", status=0):
        line = [*self.host.prefix, BINARY, command, "--directory", self.path, *words]
        done = subprocess.run(line, input=typed, capture_output=True, text=True, timeout=PATIENCE, env=ENVIRONMENT)
        assert done.returncode == status, done.stderr
        return done.stderr if status else done.stdout

    def files(self):
        return {str(path.relative_to(self.path)): path.read_text() for path in self.path.rglob("*") if path.is_file()}

    def is_valid(self, *flags):
        words = [
            "openssl",
            "verify",
            "-x509_strict",
            "-purpose",
            "sslserver",
            "-CAfile",
            "ca.pem",
            *flags,
            "server.pem",
        ]
        return subprocess.run(words, cwd=self.path, capture_output=True).returncode == 0


@pytest.fixture
def site(network, tmp_path):
    """Both hosts, and the arguments that set up the first."""
    first, second = (Directory(host, tmp_path / f"host{host.number}") for host in network.hosts)
    return first, second, ["init", "--name", "gw1", "--hosts", f"{first.host.address},{second.host.address}"]


def test_init_can_be_repeated_and_keeps_edited_files(site):
    first, _, init = site
    assert "dunlin.yaml" in first.run(*init, "--dry-run") and not first.path.exists()
    output = first.run(*init)
    written = first.files()
    assert written["data/cluster.keys"].strip() not in output
    assert {(first.path / name).stat().st_mode & 0o777 for name in written if name != "ca.pem"} == {0o600}
    (first.path / "dunlin.env").unlink()
    (first.path / "dunlin.yaml").write_text("users: false\n")
    assert "dunlin.yaml" in first.run(*init, status=1) and "dunlin.env" not in first.files()
    first.run(*init, "--force")
    assert first.files() == written | {"dunlin.yaml.old": "users: false\n"}


def test_join_adapts_the_settings_and_certificate_of_the_invitation_to_the_new_host(site, tmp_path):
    first, second, init = site
    (tmp_path / "password").write_text("uplink secret\n")
    (tmp_path / "acl").write_text("topic read #\n")
    uplink = "--uplink-to mqtt://127.0.0.1:1 --uplink-client-id site7 --uplink-user site7 --uplink-password-file"
    first.run(
        *init,
        "--virtual-address",
        "10.89.0.100",
        "--dns-name",
        "mqtt.example.org",
        *uplink.split(),
        tmp_path / "password",
    )
    with (first.path / "dunlin.yaml").open("a") as settings:
        settings.write(f"acl-file: {tmp_path}/acl # ours\nconsole-bind: {first.host.address}\n")
    invitation = first.run("invite")
    assert invitation.startswith("# SECRET")
    second.run("join", "-", typed="Welcome\r\n" + invitation.replace("\n", "\r\n"))
    ours, theirs = second.files(), first.files()
    assert all(ours[name] == theirs[name] for name in ("ca.pem", "ca.key", "data/cluster.keys", "uplink-password"))
    assert ours["server.key"] == theirs["server.key"]
    (acl,) = (second.path / "files").iterdir()
    for line in (
        f"acl-file: {acl} # ours",
        f"console-bind: {second.host.address}",
        "uplink-health-topic: site7/health",
    ):
        assert line in ours["dunlin.yaml"].splitlines()
    assert f"$OTHER={first.host.address}\n" in ours["keepalived.conf"]
    assert second.is_valid("-attime", "1", "-verify_ip", "10.89.0.100", "-verify_hostname", "mqtt.example.org")
    assert second.is_valid("-attime", str(200 * 365 * 86400), "-verify_ip", second.host.address)
    assert not second.is_valid("-verify_ip", first.host.address)
    assert all(second.is_valid("-verify_hostname", address) for address in ("10.89.0.100", second.host.address))
    assert not second.is_valid("-verify_hostname", first.host.address)
    second.run("join", "-", typed=invitation)
    assert second.files() == ours


def test_init_changes_the_key_type_only_after_the_old_keys_are_removed(site):
    first, _, init = site
    first.run(*init)
    change = [*init, "--key-type", "rsa", "--force"]
    for name in ("ca.key", "server.key"):
        before = first.files()
        assert f"{name} is an ecdsa key" in first.run(*change, status=1) and first.files() == before
        (first.path / name).unlink()
    first.run(*change)
    text = subprocess.check_output(["openssl", "x509", "-text", "-in", first.path / "server.pem"], text=True)
    assert first.is_valid() and "rsaEncryption" in text and "sha256WithRSAEncryption" in text
    before = first.files()
    first.run(*init)
    assert first.files() == before


def test_join_writes_no_files_for_an_invalid_invitation(site, tmp_path):
    first, second, init = site
    first.run(*init)
    invitation = first.run("invite")

    def with_file(name):
        content = json.loads(base64.b64decode("".join(invitation.splitlines()[3:-1])))
        content["files"].insert(0, {"source": "/other", "name": name, "content": "eA=="})
        body = json.dumps(content).encode()
        digest = base64.b64encode(hashlib.sha256(body).digest()).decode()
        return f"dunlin-invitation 1\n{base64.b64encode(body).decode()}\nsha256 {digest}\n"

    cases = [("", "not an invitation"), (invitation[:-200], "truncated")]
    cases += [(with_file(name), "outside") for name in ("../escaped", f"{tmp_path}/escaped", "data/dunlin.db")]
    for text, reason in cases:
        assert reason in second.run("join", "-", "--force", typed=text, status=1)
    assert not second.path.exists()
    second.path.mkdir()
    (second.path / "link").symlink_to(tmp_path)
    assert "cannot write" in second.run("join", "-", "--force", typed=with_file("link/escaped"), status=1)
    assert not (tmp_path / "escaped").exists()


@pytest.mark.full
def test_invalid_arguments_of_init_and_invite_are_refused_with_advice(site):
    first, second, init = site
    for words, status, advice in [
        (["init", "--hosts", second.host.address], 1, "correct --hosts"),
        (["init", "--hosts", "10.0.0"], 64, "not an IP address"),
        ([*init, "--virtual-address", second.host.address], 64, "further one"),
        ([*init, "--virtual-address", "10.77.0.100"], 1, "on the network of"),
        ([*init, "--uplink-to", "mqtt://127.0.0.1:1"], 64, "uplink-client-id"),
        ([*init, "--tls-cert", "server.pem"], 64, "--tls-key"),
        (["invite"], 1, "init"),
    ]:
        assert advice in first.run(*words, status=status)
    assert not first.path.exists()


@pytest.mark.full
def test_init_renews_an_expiring_certificate_with_the_same_ca(site):
    first, _, init = site
    for _ in range(2):
        first.run(*init, "--certificate-days", "30")
    before = first.files()
    first.run("init", "--renew", "--dns-name", "new.example.org")
    assert {name for name, text in first.files().items() if before.get(name) != text} == {
        "server.pem",
        "server.pem.old",
    }
    assert first.is_valid("-verify_hostname", "new.example.org", "-verify_ip", first.host.address)
    expires = ["openssl", "x509", "-in", first.path / "server.pem", "-checkend"]
    assert [subprocess.run([*expires, str(days * 86400)]).returncode for days in (28, 30)] == [0, 1]


@pytest.mark.full
def test_init_and_join_keep_a_certificate_that_the_operator_supplied(site, tmp_path):
    first, second, init = site

    def own_certificate(directory):
        issuer = Directory(directory.host, tmp_path / f"issuer{directory.host.number}")
        issuer.run("init", "--name", "issuer")
        return ["--tls-cert", issuer.path / "server.pem", "--tls-key", issuer.path / "server.key"]

    first.run(*init, *own_certificate(first))
    invitation = first.run("invite")
    assert "--tls-cert" in second.run("join", "-", typed=invitation, status=1)
    flags = own_certificate(second)
    second.run("join", "-", *flags, typed=invitation)
    second.run("join", "-", "--force", typed=invitation)
    assert second.files()["server.pem"] == flags[1].read_text()
    assert "ca.key" not in first.files() | second.files()


@pytest.mark.full
def test_join_restores_the_settings_of_a_host_that_is_not_in_its_own_join_list(site):
    first, second, _ = site
    first.path.mkdir()
    (first.path / "dunlin.env").write_text(f"DUNLIN_JOIN={second.host.address}\nDUNLIN_NAME=old\n")
    invitation = first.run("invite")
    (first.path / "dunlin.env").unlink()
    first.run("join", "-", "--no-start", typed=invitation)
    assert first.files()["dunlin.env"].startswith(f"DUNLIN_JOIN={second.host.address}\nDUNLIN_NAME=old\n")


def test_running_init_again_changes_only_the_settings_given_as_flags(site, tmp_path):
    first, second, _ = site
    first.run("init", "--name", "gw1", "--mqtt-port", "1883", "--dns-name", "mqtt.example.org")
    with (first.path / "dunlin.yaml").open("a") as settings:
        settings.write(
            "# Ours.\nmax:\n  qos: 1 # for the old PLC\nws-origin:\n- a.example\n- b.example\nretain: true\n"
        )
    before = first.files()
    hosts = f"{first.host.address},{second.host.address}"
    change = [
        "init",
        "--hosts",
        hosts,
        "--virtual-address",
        "10.89.0.100",
        "--max-qos",
        "2",
        "--ws-origin",
        "c.example",
    ]
    assert "--force" in first.run(*change, status=1) and first.files() == before
    output = first.run(*change, "--force")
    assert "-   qos: 1 # for the old PLC" in output and "+ virtual-address: 10.89.0.100" in output
    kept = before["dunlin.yaml"].replace("qos: 1", "qos: 2").replace("\n- a.example\n- b.example", " c.example")
    added = f"join: [{hosts.replace(',', ', ')}]\nreplicas: 1\nvirtual-address: 10.89.0.100\n"
    assert first.files()["dunlin.yaml"] == kept + added
    assert first.is_valid("-verify_hostname", "mqtt.example.org", "-verify_ip", "10.89.0.100")
    assert all(first.files()[name] == before[name] for name in ("ca.key", "server.key", "data/cluster.keys"))
    after = first.files()
    first.run(*change)
    assert first.files() == after


def test_init_and_join_refuse_host_layouts_that_vrrp_cannot_serve(site):
    first, second, init = site
    first.host.ip("address", "add", "10.77.0.1/24", "dev", "lo")
    two_networks = ["init", "--hosts", "10.77.0.1,10.77.0.2", "--virtual-address", "10.89.0.100"]
    assert "not on the network of the virtual address" in first.run(*two_networks, status=1)
    first.run(*init[:-1], f"{first.host.address},10.89.0.9", "--virtual-address", "10.89.0.100")
    settings = first.path / "dunlin.yaml"
    settings.write_text(settings.read_text().replace("10.89.0.9]", f"10.89.0.9, {second.host.address}]"))
    assert "exactly two hosts" in second.run("join", "-", typed=first.run("invite"), status=1)
    assert not second.path.exists()
    first.run(*init, "--force")
    second.run("join", "-", "--name", "gw2", typed=first.run("invite"))
    assert f"$OTHER={second.host.address}\n" in first.files()["keepalived.conf"]


def test_an_invitation_is_private_and_belongs_to_the_user_of_sudo(site, tmp_path):
    first, _, init = site
    first.run(*init)
    script = 'umask 022; "$@" >redirected; SUDO_UID=1234 "$@" named'
    command = [*first.host.prefix, "sh", "-ec", script, "sh", BINARY, "invite", "--directory", first.path]
    subprocess.run(command, cwd=tmp_path, check=True, env=ENVIRONMENT)
    assert [(tmp_path / name).stat().st_mode & 0o777 for name in ("redirected", "named")] == [0o600, 0o600]
    assert (tmp_path / "named").stat().st_uid == 1234
