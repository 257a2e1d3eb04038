"""`node check` compares the password and ACL files that are in force on each node."""

import json
import signal

from support.directory_support import CHEAP, admin
from support.dunlin import until
from support.node_status import wait_for_links
from support.passwd import passwd

RULES = "user ann\ntopic read a/#\ntopic write b\nuser bob\ntopic c\n"
SAME_RULES = "# Reordered\nuser bob\ntopic readwrite c\ntopic c\nuser ann\ntopic write b\ntopic read a/#\n"


def entry(path, user):
    done = passwd(str(path), user, *CHEAP, typed="secret\n")
    assert done.returncode == 0, done
    return path.read_text()


def differences(node):
    done = admin(node, "check", "--json")
    messages = [item["message"] for item in json.loads(done.stdout)["differences"] if item["kind"] == "files"]
    assert done.returncode == 1 or not messages
    return messages


def test_check_reports_password_and_acl_files_that_differ_between_nodes(cluster, tmp_path):
    ann, bob, new_bob = (entry(tmp_path / f"entry{n}", user) for n, user in enumerate(("ann", "bob", "bob")))

    def files(name, passwords, rules):
        (tmp_path / f"{name}.passwords").write_text(passwords)
        (tmp_path / f"{name}.acl").write_text(rules)
        return ["--password-file", str(tmp_path / f"{name}.passwords"), "--acl-file", str(tmp_path / f"{name}.acl")]

    first = cluster.node("n1", flags=files("n1", ann + bob, RULES))
    second = cluster.node("n2", join=[first], flags=files("n2", bob + ann, SAME_RULES))
    wait_for_links(first, second)
    assert differences(first) == []
    for passwords, rules, expected in (
        (ann, RULES, "the password file has different users on n2 and n1"),
        (ann + new_bob, RULES, "the password file has different password hashes on n2 and n1"),
        (ann + bob, RULES.replace("user bob", "clientid bob"), "the ACL file has different rules on n2 and n1"),
    ):
        files("n2", passwords, rules)
        second.process.send_signal(signal.SIGHUP)
        until(lambda expected=expected: differences(first) == [expected], expected)


def test_check_reports_an_acl_file_that_only_one_node_uses(cluster, tmp_path):
    (tmp_path / "acl").write_text("topic a\n")
    first = cluster.node("n1", flags=["--acl-file", str(tmp_path / "acl")])
    second = cluster.node("n2", join=[first])
    wait_for_links(first, second)
    for node in (first, second):
        until(lambda node=node: differences(node) == ["the ACL file is configured on n1 but not on n2"], "the report")
