"""Translated settings behave as in mosquitto. Each test runs against both brokers, with the same mosquitto.conf."""

import signal
import ssl

import paho.mqtt.publish
import pytest

from support.certificates import make_authority
from support.dunlin import until
from support.installation import HOST, MOSQUITTO, Installation, run, succeed
from support.wire import CONNACK, PUBLISH, SUBACK, Raw, connect, publish, subscribe, u16, u32

# For options that Debian's mosquitto does not have yet, and for behavior that it does not report.
node_only = pytest.mark.parametrize("site", ["node"], indirect=True)


@pytest.fixture(params=["mosquitto", "node"])
def site(request, tmp_path):
    site = Installation(tmp_path, request.param == "mosquitto")
    yield site
    site.stop()


@pytest.fixture
def tls(tmp_path):
    """The lines of a listener with TLS."""
    make_authority(tmp_path, [HOST])
    return [f"cafile {tmp_path}/ca.pem", f"certfile {tmp_path}/server.pem", f"keyfile {tmp_path}/server.key"]


def certificate(folder, name, subject=None):
    """Creates a client certificate without extensions, as common guides do, and returns the client's flags."""
    key, request, path = (folder / f"{name}.{ending}" for ending in ("key", "csr", "pem"))
    new = ["-newkey", f"ec:{folder}/curve.pem", "-nodes", "-keyout", key, "-utf8", "-subj", subject or f"/CN={name}"]
    succeed("openssl", "req", *new, "-out", request)
    signer = ["-CA", folder / "ca.pem", "-CAkey", folder / "ca.key", "-CAcreateserial"]
    succeed("openssl", "x509", "-req", "-in", request, *signer, "-out", path)
    return ["--cafile", folder / "ca.pem", "--cert", path, "--key", key]


def revoke(site, *names):
    (site.folder / "index").touch()
    lines = ["[ca]", "default_ca=own", "[own]", f"database={site.folder}/index", "default_md=sha256"]
    authority = ["openssl", "ca", "-config", site.write("ca.conf", *lines)]
    authority += ["-cert", site.folder / "ca.pem", "-keyfile", site.folder / "ca.key"]
    for name in names:
        succeed(*authority, "-revoke", site.folder / f"{name}.pem")
    succeed(*authority, "-gencrl", "-crldays", 1, "-out", site.folder / "crl.pem")
    return f"crlfile {site.folder}/crl.pem"


def answer(site, *arguments, **options):
    """The CONNACK's reason code, and the bytes after it."""
    with Raw(site.address) as client:
        client.send(connect(*arguments, **{"keep_alive": 10, **options}))
        kind, body = client.packet()
        assert kind == CONNACK
        return body[1], body[2:]


def retained(site, **who):
    with site.subscribe("#", **who) as reader:
        assert site.publish("end", **who)
        return sorted(reader.topics("end"))


def go_away(site, topic_filter, *flags, **who):
    """Leaves an offline session, and returns a function that resumes it."""
    arguments = (topic_filter, "-c", "-i", "away", *flags)
    with site.subscribe(*arguments, "-E", **who) as reader:
        reader.finish()
    return lambda: site.subscribe(*arguments, **who)


@pytest.mark.parametrize("kind", ["sha512", "sha512-pbkdf2"])
def test_password_file_admits_only_users_with_the_right_password(site, kind):
    site.serve(site.listener(), site.passwords("anna", kind=kind))
    assert site.publish("a", user="anna")
    assert not site.publish("a", "-u", "anna", "-P", "other")
    assert not site.publish("a", user="bert")
    assert not site.publish("a")


def test_per_listener_settings_gives_each_listener_its_own_authentication(site):
    second = [site.listener(1), site.passwords("anna")]
    site.serve("per_listener_settings true", site.listener(), "allow_anonymous true", *second)
    assert site.publish("a")
    assert not site.publish("a", listener=1)
    assert site.publish("a", listener=1, user="anna")


def test_port_and_bind_address_set_the_default_listener(site):
    site.serve(f"port {site.ports[0]}", f"bind_address {HOST}", "allow_anonymous true")
    assert site.publish("a")
    with pytest.raises(ConnectionRefusedError):
        Raw(("127.0.0.2", site.ports[0]))


@pytest.mark.parametrize("qos", [0, 1, 2])
@pytest.mark.matrix(every=3)
def test_a_subscription_delivers_only_the_topics_that_the_acl_allows(site, qos):
    rules = site.rules("topic read plant/#", "topic deny plant/safe/#", "user anna", "topic #")
    site.open(site.passwords("anna"), rules)
    for topic in ["office/old", "plant/safe/old", "plant/old"]:
        assert site.publish(topic, "-r", user="anna")
    with site.subscribe("#", "-q", qos) as reader:
        for topic in ["office/new", "plant/safe/new", "plant/new", "plant/end"]:
            assert site.publish(topic, "-q", max(1, qos), user="anna")
        assert reader.topics("plant/end") == ["plant/old", "plant/new"]


def test_queued_messages_are_authorized_by_the_current_acl(site):
    storage = ["persistence true", f"persistence_location {site.folder}/"]
    site.open(*storage, site.rules("topic #"))
    come_back = go_away(site, "#")
    assert all(site.publish(topic) for topic in ["office/a", "plant/a", "plant/end"])
    site.stop()
    site.rules("topic plant/#")
    site.start()
    with come_back() as reader:
        assert reader.topics("plant/end") == ["plant/a"]


@pytest.mark.parametrize(("lines", "left"), [([], ["a", "b"]), (["check_retain_source true"], ["b"])])
@pytest.mark.matrix(every=3)
def test_check_retain_source_decides_whether_a_revoked_publishers_retained_messages_are_sent(site, lines, left):
    storage = ["persistence true", f"persistence_location {site.folder}/"]
    site.open(*lines, *storage, site.passwords("anna"), site.rules("topic #", "user anna", "topic #"))
    assert all(site.publish(topic, "-r", user="anna") for topic in "ab")
    site.stop()
    site.rules("topic #", "user anna", "topic b")
    site.start()
    assert retained(site) == left


def test_mount_point_confines_a_listener_to_a_topic_prefix(site):
    site.open(site.listener(1), "mount_point hall/")
    assert site.publish("hall/old", "-r")
    with site.subscribe("#") as outer:
        with site.subscribe("#", "--will-topic", "will", listener=1) as inner:
            assert site.publish("other") and site.publish("a", listener=1) and site.publish("hall/end")
            # mosquitto 2.0.11 fails to remove the mount point.
            left = "hall/" if site.is_mosquitto and "version 2.0.11" in run(MOSQUITTO, "-h").stdout else ""
            assert inner.topics(f"{left}end") == [f"{left}old", f"{left}a"]
        assert outer.topics("hall/will") == ["hall/old", "other", "hall/a", "hall/end"]


def test_a_listener_can_be_a_unix_socket(site):
    site.open(f"listener 0 {site.folder}/s")
    succeed("mosquitto_pub", "--unix", site.folder / "s", "-t", "a", "-m", "x", "-r", "-q", 1)
    assert retained(site) == ["a"]


def test_a_websockets_listener_accepts_clients(site):
    site.open(f"listener {site.ports[1]}", "protocol websockets", "socket_domain ipv4")
    with site.subscribe("#") as reader:
        paho.mqtt.publish.single("end", qos=1, hostname=HOST, port=site.ports[1], transport="websockets")
        assert reader.topics("end") == []


def test_max_qos_limits_subscriptions_messages_and_wills(site):
    site.open("max_qos 1")
    with site.subscribe("#", "-q", 2) as reader:
        assert reader.granted == 1
    assert site.publish("a")
    assert not site.publish("a", "-q", 2)
    assert not site.publish("a", "-V", 5, "--will-topic", "w", "--will-qos", 2)


def test_retain_available_false_refuses_retained_messages_and_wills(site):
    site.open("retain_available false")
    assert not site.publish("a", "-r")
    assert not site.publish("a", "-V", 5, "--will-topic", "w", "--will-payload", "x", "--will-retain")
    assert retained(site) == []


def test_max_connections_limits_only_its_own_listener(site):
    site.open("max_connections 1", site.listener(1))
    with site.subscribe("#"):
        assert not site.publish("a")
        assert site.publish("a", listener=1)


def test_allow_zero_length_clientid_false_refuses_empty_client_ids(site):
    site.open("allow_zero_length_clientid false")
    assert answer(site, "", version=4)[0] == 2
    assert not site.publish("a", "-V", 5)
    assert site.publish("a", "-i", "named")


def test_auto_id_prefix_begins_assigned_client_ids(site):
    site.open("auto_id_prefix guest-")
    with site.subscribe("#", "-V", 5) as reader:
        assert any(line.startswith("Client guest-") for line in reader.said)


def test_use_username_as_clientid_replaces_the_client_id(site):
    site.open("use_username_as_clientid true", site.passwords("anna"), site.rules("pattern %c/#", "pattern end"))
    assert not site.publish("a")
    for topic in ["anna/a", "other/a"]:
        site.publish(topic, "-r", "-i", "other", user="anna")
    with site.subscribe("#", "-i", "other", user="anna") as reader:
        assert reader.topics("anna/a") == []


def test_limits_are_announced_in_connack_and_enforced(site):
    site.open("max_keepalive 30", "max_inflight_messages 7", "max_topic_alias 3", "max_packet_size 500")
    code, told = answer(site, "a", keep_alive=60)
    assert code == 0
    for limit in [b"\x13" + u16(30), b"\x21" + u16(7), b"\x22" + u16(3), b"\x27" + u32(500)]:
        assert limit in told
    assert site.publish("a", "-k", 30, text="x" * 400)
    assert not site.publish("a", "-k", 30, text="x" * 600)


def test_message_size_limit_drops_larger_payloads(site):
    site.open("message_size_limit 100")
    for size in (100, 2000):
        site.publish(f"{size}", "-r", text="x" * size)
    assert retained(site) == ["100"]


def test_without_a_limit_large_messages_pass(site):
    site.open()
    path = site.write("picture", "x" * 1_500_000)
    succeed("mosquitto_pub", "-h", HOST, "-p", site.ports[0], "-t", "a", "-f", path, "-r", "-q", 1)
    assert retained(site) == ["a"]


@pytest.mark.parametrize("line", ["max_queued_messages 2", "max_queued_bytes 5000"])
@pytest.mark.matrix(every=3)
def test_queue_limits_drop_excess_messages(site, line):
    site.open(line)
    come_back = go_away(site, "#")
    assert all(site.publish(topic, text="x" * 2000) for topic in "abcdef")
    with come_back() as reader:
        assert reader.topics("b") == ["a"]
        assert site.publish("end")
        # mosquitto also queues the message that crosses the byte limit.
        assert reader.topics("end") in (["a", "b"], ["a", "b", "c"])


def test_queue_qos0_messages_queues_them_for_offline_clients(site):
    site.open("queue_qos0_messages true")
    come_back = go_away(site, "#")
    # A QoS 0 message is queued only once the broker has read the DISCONNECT, which mosquitto_sub does not wait for.
    with Raw(site.address) as client:
        client.connect("away", version=4, flags=0, keep_alive=10)
        client.send(b"\xe0\x00")
        client.expect_end()
    with Raw(site.address) as client:
        client.connect("sensor", keep_alive=10)
        client.send(publish("a", b"x"))
        client.expect_ping()
    with come_back() as reader:
        assert reader.topics("a") == []


@pytest.mark.matrix(every=2)
def test_sys_interval_sets_how_often_sys_topics_are_updated(site):
    site.open("sys_interval 1")
    with Raw(site.address) as client:
        client.connect("a", keep_alive=60)
        client.send(subscribe("$SYS/broker/uptime"))
        assert client.packet()[0] == SUBACK

        def uptime():
            first, body = client.packet()
            assert first & 0xF0 == PUBLISH
            properties = body.partition(b"uptime")[2]
            return int(properties[1 + properties[0] :].split()[0])

        # The first value is retained. With the default interval, later ones are ten seconds apart.
        uptime()
        until(lambda: abs(uptime() - uptime()) < 5, "two consecutive updates are closer than by default")


def test_the_log_file_is_opened_again_on_sighup(site):
    log = site.folder / "the log"
    site.open(f"log_dest file {log}")
    until(log.read_text, "something is logged")
    log.rename(site.folder / "rotated")
    site.process.send_signal(signal.SIGHUP)
    until(lambda: site.publish("a") and log.exists() and log.read_text(), "the log goes on in a new file")


def test_tls_version_refuses_older_versions(site, tls):
    site.open(*tls, "tls_version tlsv1.3")
    assert site.publish("a", "--cafile", site.folder / "ca.pem")
    context = ssl.create_default_context(cafile=site.folder / "ca.pem")
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises((ssl.SSLError, ConnectionError)):
        Raw(site.address, wrap=lambda plain: context.wrap_socket(plain, server_hostname=HOST))


@pytest.mark.parametrize(
    ("line", "user"),
    [
        ("use_identity_as_username true", "press 1"),
        ("use_subject_as_username true", r"emailAddress=a@example.org,CN=press 1,O=M\C3\BCller\, Inc.,C=DE"),
    ],
)
@pytest.mark.matrix(every=3)
def test_user_names_are_taken_from_certificates(site, tls, line, user):
    flags = certificate(site.folder, "press", "/C=DE/O=Müller, Inc./CN=press 1/emailAddress=a@example.org")
    site.serve(site.listener(), *tls, "require_certificate true", line, site.rules(f"user {user}", "topic a"))
    assert site.publish("a", "-V", 5, *flags)
    assert not site.publish("b", "-V", 5, *flags)
    assert not site.publish("a", *flags[:2])


def test_crlfile_refuses_revoked_certificates(site, tls):
    good, stolen = (certificate(site.folder, name) for name in ("good", "stolen"))
    site.open(*tls, "require_certificate true", revoke(site, "stolen"))
    assert site.publish("a", *good)
    assert not site.publish("a", *stolen)


@node_only
def test_a_client_is_disconnected_when_its_certificate_is_revoked(site, tls):
    certificate(site.folder, "stolen")
    site.open(*tls, "require_certificate true", revoke(site))
    context = ssl.create_default_context(cafile=site.folder / "ca.pem")
    context.load_cert_chain(site.folder / "stolen.pem", site.folder / "stolen.key")
    with Raw(site.address, wrap=lambda plain: context.wrap_socket(plain, server_hostname=HOST)) as client:
        client.connect("thief")
        revoke(site, "stolen")
        path = site.folder / "crl.pem"
        succeed("openssl", "crl", "-in", path, "-outform", "der", "-out", site.folder / "crl.der")
        (site.folder / "crl.der").replace(path)
        site.process.send_signal(signal.SIGHUP)
        client.expect_disconnect(0x87)


@node_only
def test_accept_protocol_versions_refuses_other_versions(site):
    site.open("accept_protocol_versions 4")
    assert [answer(site, "a", version=version)[0] for version in (3, 4, 5)] == [1, 0, 0x84]


@node_only
def test_max_keepalive_applies_to_mqtt_3(site):
    site.open("max_keepalive 30")
    assert [answer(site, "a", version=4, keep_alive=seconds)[0] for seconds in (0, 30, 31)] == [2, 0, 2]


@node_only
def test_persistent_client_expiration_caps_the_session_expiry(site):
    site.open("persistent_client_expiration 2w")
    assert b"\x11" + u32(14 * 86400) in answer(site, "a", props=b"\x11" + u32(0xFFFFFFFF))[1]


@pytest.mark.matrix(every=2)
def test_a_complete_configuration_with_tls_two_listeners_users_and_an_acl_works(site, tls):
    users = [f"press{number}" for number in range(19)]
    site.passwords(*users[:9], kind="sha512")
    rules = site.rules("user hmi", "topic read plant/#", "pattern write plant/%u/#", "pattern write office/%u")
    site.write("conf.d/access.conf", "allow_anonymous false # since 2021", site.passwords("hmi", *users[9:]), rules)
    site.write("conf.d/listeners.conf", site.listener(), "", site.listener(1), *tls)
    site.write("conf.d/old.conf.bak", "allow_anonymous true")
    site.serve(f"pid_file {site.folder}/pid", f"include_dir {site.folder}/conf.d")
    assert run("mosquitto_sub", "-h", HOST, "-p", site.ports[0], "-t", "#").returncode == 5
    trust = ["--cafile", site.folder / "ca.pem"]
    with site.subscribe("#", user="hmi") as reader:
        for topic in ["office/press0", "plant/press1/forged"]:
            assert site.publish(topic, user="press0")
        assert all(site.publish(f"plant/{user}/state", *trust, listener=1, user=user) for user in users)
        assert reader.topics("plant/press18/state") == [f"plant/{user}/state" for user in users[:-1]]
