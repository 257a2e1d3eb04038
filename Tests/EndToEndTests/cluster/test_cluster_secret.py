"""One secret protects a cluster, and `node key derive` leads from it to a key file."""

import pytest

from support.directory_support import KEY, SECRET, admin, change, listed, secured_node
from support.key_commands import lists, new_key
from support.members import command
from support.node_status import wait_for_links

# Key commands skip a member that was declared dead because it stalled.
PATIENT = ["--gossip-profile", "wan"]


def secret_node(cluster, folder, name, secret=SECRET, join=()):
    flags = ["--data", str(folder / name), "--log-level", "debug", *PATIENT]
    return cluster.node(name, join=join, flags=flags, environment={"DUNLIN_CLUSTER_SECRET": secret})


def test_key_derive_prints_the_cluster_key_for_a_secret():
    done = command("key", "derive", text=f"{SECRET}\n")
    assert (done.returncode, done.stdout, done.stderr) == (0, f"{KEY}\n", "")


@pytest.mark.parametrize("arguments, text, status", [([], "", 1), ([], SECRET[:15], 1), ([SECRET], "", 64)])
def test_key_derive_refuses_invalid_input_without_printing_the_secret(arguments, text, status):
    done = command("key", "derive", *arguments, text=text)
    assert (done.returncode, done.stdout) == (status, "")
    assert "secret" in done.stderr and SECRET[:15] not in done.stderr


def test_a_secret_and_its_key_file_form_one_authenticated_cluster(cluster, tmp_path):
    first = secret_node(cluster, tmp_path, "first")
    second = secured_node(cluster, tmp_path, join=[first], users=False, flags=PATIENT)
    wait_for_links(first, second)
    assert change(second, "ban", "add", "client", "intruder") == []
    assert [ban["value"] for ban in listed(first, "ban")] == ["intruder"]

    before, key = lists(first), new_key()
    assert before[first.name] == before[second.name]
    for node, action in [(first, "add"), (first, "use"), (first, "remove"), (second, "add")]:
        done = admin(node, "key", action, "-", text=f"{key}\n")
        assert done.returncode == 1 and "node key derive" in done.stderr, done
    assert lists(first)[first.name] == before[first.name]
    assert SECRET not in first.log() and KEY not in first.log()


@pytest.mark.full
def test_only_nodes_with_the_same_secret_join(cluster, tmp_path):
    first = secret_node(cluster, tmp_path, "first")
    stranger = secret_node(cluster, tmp_path, "stranger", secret=SECRET.upper(), join=[first])
    second = secret_node(cluster, tmp_path, "second", secret=f"{SECRET}\n", join=[first])
    wait_for_links(first, second)
    assert set(lists(first)) == {first.name, second.name}
    assert set(lists(stranger)) == {stranger.name}
