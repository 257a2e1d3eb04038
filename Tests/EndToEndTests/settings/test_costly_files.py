"""Files within their size limit take bounded memory and produce short, escaped messages."""

import os
import resource
import subprocess

import pytest

from support.certificates import make_authority
from support.dunlin import CHECK, ENVIRONMENT, scaled

LINES = scaled(1_000_000, 16_000_000)
NOISE = "\x1b[2J" + "x" * 100_000
NAME = "\u202e" + "x" * 60_000
TAGS = "".join(f"%TAG !{n}! a\n" for n in range(2000))

# The flag, the file's content, and part of the expected message, or None if the file is valid.
CASES = {
    "unknown keys": ("--config", "".join(f"{'k' * 90}{n}: 1\n" for n in range(1000)), "not shown: 980"),
    "long value": ("--config", f'replicas: "\\e{"x" * 10_000}"', "is not valid; expected"),
    "long path": ("--config", f'acl-file: "\\e{"x" * 100_000}"', "longer than"),
    "long list": ("--config", "join: [" + "a," * 9000 + "a]", "at most 1000 list items"),
    "long comma list": ("--config", "join: " + "a," * 9000 + "a", "longer than"),
    "late wrong item": ("--config", "join: [" + "a," * 100 + "'a:b:', a]", "'a:b:' is not valid"),
    "deep and wide": ("--config", "[" * 100 + "a," * 500_000, "too many levels or entries"),
    "directives": ("--config", TAGS + "---\n", "%TAG"),
    "blank rules": ("--acl-file", "\n" * LINES, None),
    "long section": ("--acl-file", f"user {NAME}\n" + "topic a\n" * (LINES // 50), None),
    "long line": ("--acl-file", "x" * 300_000, "line 1: the line is longer"),
    "keyword": ("--acl-file", NOISE, r"unknown keyword '\u{1b}"),
    "permission": ("--acl-file", f"topic {NOISE} a", "unknown permission"),
    "filter": ("--acl-file", f"pattern #{NOISE}", "invalid topic filter"),
    "binary": ("--acl-file", "\0" * scaled(1000, LINES), "not valid UTF-8"),
    "blank passwords": ("--password-file", "\n" * LINES, None),
    "duplicate user": ("--password-file", f"{NAME}:\n" * 2, "duplicate user"),
    "unusable hash": ("--password-file", f"{NAME}:$7" + "$" * 100_000, "cannot log in"),
    "many keys": ("--jwt-key-file", "[" + "0," * 100_000 + "0]", "too many JWT keys"),
    "key type": ("--jwt-key-file", f'{{"kty": "{NAME}", "kid": "{NAME}"}}', "unsupported key type"),
    "labels": ("--tls-ca", "".join(f"-----BEGIN {n:040}\n" for n in range(1000)), "contains no PEM certificate"),
    "blocks": ("--tls-crl", "-----BEGIN A\n" * 20_000, "too many PEM blocks"),
}


@pytest.mark.parametrize("case", CASES)
@pytest.mark.matrix(every=5)
def test_a_pathological_file_is_parsed_in_bounded_memory_and_produces_a_short_message(tmp_path, case):
    flag, content, expected = CASES[case]
    (tmp_path / "file").write_text(content)
    command = [*CHECK, "--bind", "127.0.0.1", "--mqtt-port", "0", "--ws-port", "off", "--gossip-port", "off"]
    if flag.startswith("--tls"):
        authority = make_authority(tmp_path, ["127.0.0.1"])
        command += [*authority.flags, "--tls-client-certificates", "required"]
        command += ["--tls-ca", authority.certificate] if flag == "--tls-crl" else []
    with (tmp_path / "errors").open("w") as errors:
        command = ["prlimit", "--cpu=30", *command, flag, tmp_path / "file"]
        process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=errors, env=ENVIRONMENT)
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    message = (tmp_path / "errors").read_text()
    assert len(message) < 10_000
    assert message.replace("\n", "").isprintable()
    assert process.returncode in (0, 1, 64)
    assert expected in message if expected else process.returncode == 0
    # A child's peak includes the memory of this process at the time of the fork.
    assert usage.ru_maxrss <= max(200 * 1024, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss + 1024)
