"""Which server certificates the client accepts, and when it uses TLS."""

import contextlib
import shlex
import ssl
import subprocess

import pytest

from support import wire
from support.dunlin import PATIENCE
from support.mock_server import Peer, address_options, listen, running

P256 = "ec -pkeyopt ec_paramgen_curve:P-256"
PSS = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest"


def openssl(directory, line):
    subprocess.run(["openssl", *shlex.split(line)], cwd=directory, check=True, capture_output=True)


@pytest.fixture(scope="module")
def ca(tmp_path_factory):
    directory = tmp_path_factory.mktemp("ca")
    openssl(directory, "req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -subj /CN=CA")
    return directory


@pytest.mark.parametrize(
    "host, common_name, alternatives, key, signing, is_accepted",
    [
        ("localhost", "server", "DNS:localhost", P256, PSS, True),
        ("localhost", "localhost", "", "ed25519", "", True),
        ("localhost", "localhost", "", "ec -pkeyopt ec_paramgen_curve:P-521", "", True),
        ("localhost", "localhost", "IP:127.0.0.9", P256, "", True),
        ("127.0.0.1", "127.0.0.1", "", P256, "", True),
        ("127.0.0.1", "server", "DNS:127.0.0.1", P256, "", True),
        ("127.0.0.1", "127.0.0.9", "", P256, "", False),
        ("127.0.0.1", "*.0.0.1", "", P256, "", False),
        ("127.0.0.1", "127.0.0.1", "DNS:other", P256, "", False),
        ("localhost", "localhost", "DNS:other", P256, PSS, False),
        ("localhost", "127.0.0.1", "IP:127.0.0.1", P256, "", False),
    ],
)
@pytest.mark.matrix(every=3)
def test_connect_is_sent_only_to_a_verified_server(ca, host, common_name, alternatives, key, signing, is_accepted):
    extension = f"-addext subjectAltName={alternatives}" if alternatives else ""
    openssl(ca, f"req -newkey {key} -nodes -keyout s.key -out s.csr -subj /CN={common_name} {extension}")
    openssl(ca, f"x509 -req -in s.csr -CA ca.pem -CAkey ca.key -copy_extensions copy -out s.pem {signing}")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(ca / "s.pem", ca / "s.key")
    words = ["-h", host, "--cafile", ca / "ca.pem", "-t", "t", "-n"]
    with listen() as server, running("pub", *address_options(server), *words) as client, Peer(server) as peer:
        first = None
        with contextlib.suppress(ssl.SSLError, ConnectionError):
            peer.socket = context.wrap_socket(peer.socket, server_side=True)
            first = peer.packet()[0]
        assert first == (wire.CONNECT if is_accepted else None)
        if not is_accepted:
            assert client.wait(PATIENCE) == 1
            assert b"not valid for" in client.stderr.read()


@pytest.mark.parametrize("scheme", ["mqtt", "ws"])
def test_a_ca_file_enables_tls_for_any_url(ca, scheme):
    with listen() as server:
        url = f"{scheme}://anna:secret@127.0.0.1:{server.getsockname()[1]}/t"
        with running("pub", "-L", url, "--cafile", ca / "ca.pem", "-n"), Peer(server) as peer:
            assert peer.socket.recv(2) == b"\x16\x03"


def test_a_password_is_not_sent_if_tls_options_have_no_effect():
    words = ["--tls-version", "tlsv1.3", "-u", "anna", "-P", "secret", "-t", "t", "-n"]
    with listen() as server, running("pub", *address_options(server), *words) as client:
        assert client.wait(PATIENCE) == 1
        assert b"without TLS" in client.stderr.read()
