"""Settings for users, the HTTP service and the cluster secret: exit statuses, and secrets that stay hidden."""

import pytest

from support.command_line import NO_PORTS, run, settings
from support.dunlin import CHECK

HIDDEN = "hunter2"


def test_the_config_command_hides_the_cluster_secret_and_credentials_in_the_auth_url():
    environment = {
        "DUNLIN_CLUSTER_SECRET": HIDDEN * 3,
        "DUNLIN_AUTH_URL": f"http://ann:{HIDDEN}@127.0.0.1/login?key={HIDDEN}",
    }
    done = run("config", environment=environment)
    assert settings(done)["cluster-secret"] == ("***", "DUNLIN_CLUSTER_SECRET")
    assert "127.0.0.1/login" in settings(done)["auth-url"][0]
    assert HIDDEN not in done.stdout + done.stderr


@pytest.mark.parametrize(
    "arguments, expected",
    [
        ("config --users --data off", "users needs a data directory"),
        ("config --auth-timeout 10", "from 1 to 9"),
        (f"config --cluster-secret {HIDDEN}", "at least 16 bytes"),
        (f"config --cluster-secret unquoted {HIDDEN} words", "quote the value"),
        (f"user add ann {HIDDEN}", "standard input"),
        ("user add ann --iterations 1", "4096"),
        ("user add ann --no-password --iterations 4096", "no effect"),
        ("ban add host a", "host"),
        ("ban add client a --for 0", "--for"),
    ],
)
@pytest.mark.matrix(every=3)
def test_invalid_arguments_exit_with_64_and_quote_no_secret(arguments, expected, tmp_path):
    done = run(*arguments.split(), environment={"DUNLIN_CONTROL_SOCKET": f"{tmp_path}/"})
    assert done.returncode == 64
    assert expected in done.stderr
    assert HIDDEN not in done.stdout + done.stderr


@pytest.mark.parametrize("command", [CHECK[1:], []], ids=["check", "start"])
def test_a_missing_header_file_prevents_a_start(command, tmp_path):
    missing = str(tmp_path / "headers")
    flags = ["--auth-url", "http://127.0.0.1/login", "--auth-header-file", missing]
    done = run(*command, "--bind", "127.0.0.1", *NO_PORTS, "--console-port", "off", *flags)
    assert done.returncode == 1
    assert missing in done.stderr
