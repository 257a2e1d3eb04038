"""Settings, passwords, rules, keys and certificates as editors, shells and other programs save them."""

import base64
import signal
import subprocess

import pytest

from support.certificates import make_authority
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, unique
from support.tokens import SECRET, token


def windows(text):
    return text.replace("\n", "\r\n")


# Ways in which a text can be saved. The unit tests cover each form for each kind of file.
FORMS = {
    "with a byte order mark and Windows' line ends": lambda text: windows(text).encode("utf-8-sig"),
    "in UTF-16, as PowerShell writes it": lambda text: b"\xff\xfe" + windows(text).encode("utf-16-le"),
    "with blanks at line ends and no last one": lambda text: text.replace("\n", " \t\n").removesuffix("\n").encode(),
}


def run(*arguments):
    return subprocess.run([*map(str, arguments)], capture_output=True, text=True, timeout=PATIENCE, env=ENVIRONMENT)


def check(*flags):
    """Runs `node config --check` with these flags."""
    return run(BINARY, "config", "--check", *flags)


def publish(node, user, password, topic="home/a", listener="mqtt", authority=None):
    """Whether mosquitto_pub can log in and publish."""
    command = ["mosquitto_pub", "-h", node.address, "-p", node.ports[listener], "-V", "mqttv5", "-i", unique("saved")]
    command += ["-u", user, "-P", password, "-t", topic, "-m", "x", "-q", "1"]
    done = run(*command, *(["--cafile", authority] if authority else []))
    return done.returncode == 0 and "Not authorized" not in done.stderr


def mosquitto_passwords(path, **users):
    """Creates a password file with mosquitto_passwd."""
    path.write_text("")
    for user, password in users.items():
        subprocess.run(["mosquitto_passwd", "-b", path, user, password], check=True, capture_output=True)
    return path.read_text()


@pytest.fixture
def authority(tmp_path):
    return make_authority(tmp_path, [f"127.0.0.{number}" for number in range(1, 10)])


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.matrix(every=3)
def test_a_node_reads_every_kind_of_file_in_each_saved_form(cluster, authority, tmp_path, form):
    key = base64.b64encode(bytes(range(32))).decode()
    server = {kind: (tmp_path / f"server.{kind}").read_text() for kind in ("pem", "key")}
    ca = (tmp_path / "ca.pem").read_text()
    texts = {
        "password-file": "# Büro\n" + mosquitto_passwords(tmp_path / "plain", anna="a$1b:x", bert="g£heim"),
        "acl-file": "user anna\ntopic write home/#\nuser bert\ntopic write home/a\nuser carl\ntopic write home/a\n",
        "jwt-secret-file": f"{SECRET}\n",
        "cluster-key-file": f"# the ring's\n{key}\n",
        # The CA certificate comes first, and the key is in the same file.
        "tls-cert": ca + server["pem"] + server["key"],
        "tls-key": ca + server["pem"] + server["key"],
        "tls-ca": f"what this node trusts\n{ca}",
    }
    paths = {name: tmp_path / f"{name} ä" for name in texts}
    for name, text in texts.items():
        # A blank after a JWT secret is ambiguous.
        paths[name].write_bytes(FORMS[form](text).rstrip(b" \t"))
    settings = [f'{name}: "{path}"\n' for name, path in paths.items()]
    config = tmp_path / "node.yaml"
    config.write_bytes(FORMS[form]("".join(settings) + "tls:\n  client-certificates: optional\nanonymous: everyone\n"))
    node = cluster.node(flags=["--config", str(config)], ports={"mqtts": 0, "wss": "off"})

    trusted = str(tmp_path / "ca.pem")
    assert publish(node, "anna", "a$1b:x")
    assert publish(node, "bert", "g£heim", listener="mqtts", authority=trusted)
    assert publish(node, "carl", token("carl"))
    assert not publish(node, "anna", "another")
    assert not publish(node, "carl", token("carl", secret="another secret of more than 32 bytes"))
    assert not publish(node, "anna", "a$1b:x", topic="office/a")

    plain = tmp_path / "cluster.keys"
    plain.write_text(f"{key}\n")
    other = cluster.node(join=[node], flags=["--cluster-key-file", str(plain)])
    node.wait_for_log(rf"name={other.name}\b.*member joined")
    assert "cannot log in" not in node.log()


def test_an_unknown_hash_locks_out_only_its_user_at_startup_and_on_reload(cluster, tmp_path):
    path = tmp_path / "passwords"
    current = mosquitto_passwords(path, anna="1")
    path.write_text(path.read_text() + "old:$argon2id$v=19$m=47104,t=1,p=1$c2FsdHNhbHQ$aGFzaGhhc2g\n")
    node = cluster.node(flags=["--password-file", str(path)])
    told = rf"passwords line 2: user 'old' cannot log in.*'\$argon2id\$'.*node passwd {path} old"
    node.wait_for_log(told)
    assert publish(node, "anna", "1")
    assert not publish(node, "old", "2")

    seen = node.log_length()
    path.write_text(current + "old:2\nbert:$2b$12$abcdefghijklmnopqrstuv\n")
    node.process.send_signal(signal.SIGHUP)
    node.wait_for_log("reloaded password file", start=seen)
    node.wait_for_log("passwords line 2: user 'old' cannot log in", start=seen)
    node.wait_for_log("passwords line 3: user 'bert' cannot log in", start=seen)
    assert publish(node, "anna", "1")
    assert not publish(node, "old", "2")

    done = subprocess.run(
        [BINARY, "passwd", path, "old"], input="3\n", text=True, capture_output=True, timeout=PATIENCE, env=ENVIRONMENT
    )
    assert done.returncode == 0, done.stderr
    seen = node.log_length()
    node.process.send_signal(signal.SIGHUP)
    node.wait_for_log("reloaded password file", start=seen)
    assert publish(node, "old", "3")


@pytest.mark.parametrize(
    "command",
    [
        "openssl genrsa -traditional -out KEY 2048",
        "openssl genrsa -out KEY 2048",
        "openssl ecparam -name prime256v1 -genkey -out KEY",
        "openssl ecparam -name secp384r1 -genkey -noout -out KEY",
    ],
    ids=["PKCS#1", "PKCS#8", "EC with its parameters", "EC"],
)
@pytest.mark.matrix(every=4)
def test_keys_are_read_in_the_forms_that_openssl_writes(tmp_path, command):
    key, certificate = tmp_path / "own.key", tmp_path / "own.pem"
    subprocess.run([key if word == "KEY" else word for word in command.split()], check=True, capture_output=True)
    request = ["openssl", "req", "-x509", "-key", key, "-days", "2", "-subj", "/CN=own", "-out", certificate]
    subprocess.run(request, check=True, capture_output=True)
    done = check("--tls-cert", certificate, "--tls-key", key)
    assert done.returncode == 0, done.stderr


def test_an_encrypted_key_is_named_with_the_command_that_decrypts_it(authority, tmp_path):
    plain, encrypted = tmp_path / "server.key", tmp_path / "encrypted.key"
    for form in ([], ["-traditional"]):
        words = ["openssl", "pkey", "-in", plain, "-aes128", "-passout", "pass:secret", "-out", encrypted, *form]
        subprocess.run(words, check=True, capture_output=True)
        done = check("--tls-cert", tmp_path / "server.pem", "--tls-key", encrypted)
        assert done.returncode == 1
        assert "encrypted" in done.stderr and f"openssl pkey -in {encrypted}" in done.stderr


@pytest.mark.parametrize(
    "flag, content, culprit",
    [
        ("--password-file", "# a\nanna:x\n# Büro\n".encode("latin-1"), "line 3: the text is not valid UTF-8"),
        ("--acl-file", "user büro\n".encode("latin-1"), "line 1: the text is not valid UTF-8"),
        ("--cluster-key-file", "AAAA\n".encode("utf-16"), "line 1"),
        ("--jwt-key-file", '{"keys": [\n{"kid": "ä"}]}'.encode("latin-1"), "line 2: the text is not valid UTF-8"),
        ("--password-file", None, "Is a directory"),
    ],
    ids=["passwords", "rules", "cluster keys", "token keys", "directory"],
)
@pytest.mark.matrix(every=3)
def test_an_unreadable_file_is_reported_with_its_path_line_and_cause(tmp_path, flag, content, culprit):
    path = tmp_path / "file"
    path.write_bytes(content) if content else path.mkdir()
    done = check(flag, path)
    assert done.returncode == 1
    assert str(path) in done.stderr
    assert culprit in done.stderr


def test_a_password_file_without_users_is_reported(tmp_path):
    path = tmp_path / "passwords"
    path.write_text("# nobody yet\n")
    done = check("--password-file", path)
    assert done.returncode == 0, done.stderr
    assert f"{path} contains no users" in done.stderr


@pytest.mark.full
def test_a_password_is_read_the_same_from_any_form_of_file(cluster, tmp_path):
    path = tmp_path / "passwords"
    for number, form in enumerate(FORMS.values()):
        text = form("open sesame\n") if number < 2 else b"open sesame"
        done = subprocess.run([BINARY, "passwd", path, f"u{number}"], input=text, capture_output=True, env=ENVIRONMENT)
        assert done.returncode == 0, done.stderr
    node = cluster.node(flags=["--password-file", str(path)])
    for number in range(len(FORMS)):
        assert publish(node, f"u{number}", "open sesame")
