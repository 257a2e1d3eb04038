"""Password and ACL files per listener. Most tests run against both mosquitto and a node with its configuration."""

import signal

import pytest

from support.dunlin import BINARY, CHECK, until
from support.installation import HOST, Installation, Reader, run, succeed
from support.wire import Raw, text

node_only = pytest.mark.parametrize("site", ["node"], indirect=True)
OPEN = "allow_anonymous true"


@pytest.fixture(params=["mosquitto", "node"])
def site(request, tmp_path):
    site = Installation(tmp_path, request.param == "mosquitto")
    yield site
    site.stop()


def passwords(site, name, user):
    succeed("mosquitto_passwd", "-b", site.write(name), user, user)
    return f"password_file {site.folder / name}"


def acl(site, name, *lines):
    return f"acl_file {site.write(name, *lines)}"


def serve(site, *listeners, broker=()):
    lines = [line for index, own in enumerate(listeners) for line in (site.listener(index), *own)]
    site.serve("per_listener_settings true", *broker, *lines)


def serve_with_acls(site, *broker):
    """Listener 0 may use a/#, listener 1 may use b/#, and listener 2 has no ACL."""
    serve(site, *([OPEN, acl(site, name, f"topic {name}/#")] for name in "ab"), [OPEN], broker=broker)


def storage(site):
    return ["persistence true", f"persistence_location {site.folder}/"]


def test_each_listener_has_its_own_users_and_an_open_one_ignores_credentials(site):
    serve(site, [passwords(site, "a", "anna")], [passwords(site, "b", "bert")], [OPEN])
    users = ["anna", "bert", None]
    admitted = [[user for user in users if site.publish("t", listener=index, user=user)] for index in range(3)]
    assert admitted == [["anna"], ["bert"], users]
    assert site.publish("t", "-u", "anna", "-P", "wrong", listener=2)


def test_each_listener_has_its_own_acl(site):
    serve_with_acls(site)
    allowed = [[topic for topic in "abc" if site.publish(topic, "-V", 5, listener=index)] for index in range(3)]
    assert allowed == [["a"], ["b"], ["a", "b", "c"]]


@node_only
def test_a_reload_affects_only_the_clients_of_the_changed_file(site):
    serve(site, *([passwords(site, name, "anna"), acl(site, f"{name}.acl", "pattern old")] for name in "ab"))
    with Raw((HOST, site.ports[0])) as first, Raw((HOST, site.ports[1])) as second:
        for name, client in [("first", first), ("second", second)]:
            client.connect(name, flags=0xC2, rest=text("anna") * 2)
        passwords(site, "b", "bert")
        acl(site, "b.acl", "pattern new")
        site.process.send_signal(signal.SIGHUP)
        second.expect_disconnect(0x87)
        until(lambda: site.publish("new", "-V", 5, listener=1, user="bert"), "the new ACL applies")
        first.expect_ping()
    assert not site.publish("new", "-V", 5, user="anna")


@node_only
@pytest.mark.parametrize("has_open_listener", [False, True])
@pytest.mark.matrix(every=2)
def test_a_restored_session_receives_what_its_listener_allows(site, has_open_listener):
    listeners = [[OPEN, acl(site, name, f"topic read {name}/#", "topic write #")] for name in "ab"]
    listeners += [[OPEN]] * has_open_listener
    serve(site, *listeners, broker=storage(site))
    for index in range(len(listeners)):
        with site.subscribe("#", "-c", "-i", index, "-E", listener=index) as reader:
            reader.finish()
    site.stop()
    site.start()
    assert all(site.publish(topic) for topic in ["a/1", "b/1", "c/1", "a/end", "b/end"])
    expected = [("a/end", ["a/1"]), ("b/end", ["b/1"]), ("a/end", ["a/1", "b/1", "c/1"])]
    for index, (last, topics) in enumerate(expected[: len(listeners)]):
        with site.subscribe("#", "-c", "-i", index, listener=index) as reader:
            assert reader.topics(last) == topics


@node_only
def test_forbidden_messages_do_not_fill_an_offline_queue_after_a_reload(site):
    serve_with_acls(site, "max_queued_messages 2")
    with site.subscribe("#", "-c", "-i", "offline", "-E", listener=1) as reader:
        reader.finish()
    acl(site, "b", "topic c/#", "topic write probe")
    site.process.send_signal(signal.SIGHUP)
    until(lambda: site.publish("probe", "-V", 5, listener=1), "the new ACL applies")
    assert all(site.publish(topic, listener=2) for topic in ["a/1", "b/1", "c/1", "c/end"])
    with site.subscribe("#", "-c", "-i", "offline", listener=1) as reader:
        assert reader.topics("c/end") == ["c/1"]


def test_a_session_that_migrates_to_a_restricted_listener_brings_no_forbidden_messages(cluster, tmp_path):
    (tmp_path / "acl").write_text("topic b/#\n")
    (tmp_path / "n.yaml").write_text(f"listeners: [{{name: public, port: 0, acl-file: {tmp_path}/acl}}]")
    flags = ["--config", str(tmp_path / "n.yaml")]
    source = cluster.node(flags=flags)
    destination = cluster.node(join=[source], flags=flags)
    unrestricted = ["-h", source.mqtt[0], "-p", source.mqtt[1], "-q", 1]
    session = ["-c", "-i", "traveler", "-t", "#"]
    succeed("mosquitto_sub", *unrestricted, *session, "-E")
    for topic in ["a/1", "b/1", "b/end"]:
        succeed("mosquitto_pub", *unrestricted, "-t", topic, "-m", "x")
    host, port = destination.ready["public"].rsplit(":", 1)
    with Reader(["-h", host, "-p", port, "-q", "1", *session]) as reader:
        assert reader.topics("b/end") == ["b/1"]


@node_only
def test_a_retained_message_is_checked_against_the_acl_of_its_publishers_listener(site):
    serve_with_acls(site, "check_retain_source true", *storage(site))
    for index, topic in [(0, "a/1"), (1, "b/revoked"), (1, "b/press"), (2, "c/1")]:
        assert site.publish(topic, "-r", "-i", "press", listener=index)
    site.stop()
    acl(site, "a", "topic a/#", "topic b/revoked")
    acl(site, "b", "pattern b/%c")
    site.start()
    with site.subscribe("#", listener=2) as reader:
        assert site.publish("end", listener=2)
        assert sorted(reader.topics("end")) == ["a/1", "b/press", "c/1"]


@node_only
@pytest.mark.parametrize("option", ["plugin", "global_plugin"])
@pytest.mark.matrix(every=2)
def test_the_file_plugins_of_mosquitto_2_1_apply_per_listener(site, option):
    site.serve(
        "plugin_load rules /usr/lib/mosquitto_acl_file.so",
        "plugin_opt_" + acl(site, "acl", "user anna", "topic a"),
        site.listener(),
        f"{option} /usr/lib/mosquitto_password_file.so",
        "plugin_opt_" + passwords(site, "passwords", "anna"),
        site.listener(1),
        "plugin_use rules",
    )
    assert not any(site.publish("a", listener=index, user="bert") for index in range(2))
    allowed = [[t for t in "ab" if site.publish(t, "-V", 5, listener=index, user="anna")] for index in range(2)]
    assert allowed == [["a", "b"], ["a"]]


@pytest.mark.parametrize("key", ["password-file", "acl-file"])
def test_a_listeners_access_file_is_checked_and_disables_anonymous_console_access(tmp_path, key):
    (tmp_path / "n.yaml").write_text(f"gossip-port: off\nlisteners: [{{port: 0, {key}: {tmp_path}/missing}}]")
    done = run(*CHECK, "--bind", HOST, "--config", tmp_path / "n.yaml")
    assert done.returncode == 1 and f"{tmp_path}/missing" in done.stderr
    assert ["console-anonymous", "nobody", "default"] in [row.split() for row in done.stdout.splitlines()]


def test_a_listener_without_a_password_file_must_set_anonymous_if_another_listener_has_passwords(tmp_path):
    (tmp_path / "n.yaml").write_text("listeners: [{port: 1, password-file: /p}, {port: 2}]")
    done = run(BINARY, "config", "--config", tmp_path / "n.yaml")
    assert done.returncode == 64 and "set listeners.mqtt2.anonymous" in done.stderr
