"""By default the console is no more open than the MQTT listeners."""

import tempfile

import pytest

from support.certificates import make_authority
from support.console import ask
from support.dunlin import BINARY
from support.installation import HOST, ConfiguredNode

TLS = "tls: {cert: DIR/server.pem, key: DIR/server.key, ca: DIR/ca.pem, client-certificates: required}"
SETTINGS = {
    "only a Unix socket": ("listeners: [{socket: SOCKET}]", 401),
    "a Unix socket and an open port": ("listeners: [{socket: SOCKET}, {port: 0}]", 200),
    "an explicit setting": ("console-anonymous: loopback\nlisteners: [{socket: SOCKET}]", 200),
    "a listener's password file": ("listeners: [{port: 0, password-file: DIR/empty}]", 401),
    "a listener's ACL file": ("listeners: [{port: 0, acl-file: DIR/empty}]", 401),
    "a listener's anonymous policy": (
        "anonymous: everyone\npassword-file: DIR/empty\nlisteners: [{port: 0, anonymous: nobody}]",
        401,
    ),
    "client certificates": (f"anonymous: everyone\nlisteners: [{{port: 0, transport: mqtts, {TLS}}}]", 401),
}


class ConsoleNode(ConfiguredNode):
    def command(self):
        return [BINARY, "--config", str(self.path), "--control-socket", "off"]


@pytest.mark.parametrize("name", SETTINGS)
@pytest.mark.matrix(every=2)
def test_anonymous_console_access_is_no_more_open_than_the_mqtt_listeners(cluster, tmp_path, name):
    settings, status = SETTINGS[name]
    (tmp_path / "empty").touch(0o600)
    make_authority(tmp_path, [HOST])
    # The path of a socket must be short.
    with tempfile.TemporaryDirectory() as directory:
        settings = settings.replace("DIR", str(tmp_path)).replace("SOCKET", f"{directory}/s")
        (tmp_path / "n.yaml").write_text(f"gossip-port: off\nconsole-port: 0\nbind: {HOST}\n{settings}\n")
        cluster.nodes.append(ConsoleNode(tmp_path / "n.yaml"))
        node = cluster.nodes[-1].start()
        assert ask(node, "/api/v1/retained")[0] == status
        assert ask(node, "/livez")[0] == 200
