"""The web console on a secured gateway, opened with the administrator's login link."""

import pytest
from playwright.sync_api import expect

import support.page
from support.bridges import remote_broker, wait_for_bridge
from support.directory_support import NOT_AUTHORIZED, PASSWORD, log_in, login_code
from support.importing import succeed
from support.page import MARKUP, WIDE, column, listen, press, see, visit
from support.scripted_remote import STANDALONE, reload, send, settings, start_gateway

browser, page = support.page.browser, support.page.page


@pytest.fixture(scope="module")
def node(shared_cluster, tmp_path_factory):
    node = shared_cluster.node(ports=STANDALONE, flags=["--users", "--data", str(tmp_path_factory.mktemp("secured"))])
    succeed(node, "role", "set", "devices", "--read", "plant/#", "--write", "plant/#")
    succeed(node, "user", "add", "ann", "--role", "devices", "--iterations", 4096, stdin=f"{PASSWORD}\n".encode())
    return node


@pytest.fixture
def administrator(node, page):
    page.goto(succeed(node, "console").strip())
    expect(page.get_by_role("button", name="Log out")).to_be_visible()
    return page


@WIDE
def test_the_topics_view_needs_no_mqtt_login_from_a_logged_in_administrator(node, administrator):
    start = node.log_length()
    listen(administrator, node, "plant/#")
    assert "refused" not in node.log(start)
    assert login_code(node) == NOT_AUTHORIZED


@WIDE
def test_the_find_view_reports_a_wrong_password_and_a_refused_subscription(node, administrator):
    assert login_code(node, "ann", "wrong", client_id="scale") == 0x86
    with log_in(node, "ann", client_id="panel") as client:
        assert client.subscribe("plnat/#") == NOT_AUTHORIZED
        visit(administrator, node, "find", topic="plant/a", client="scale", subscriber="panel")
        see(administrator, "scale could not connect. Its last attempt was refused: bad user name or password")
        see(administrator, "Subscription refused: panel may not read plnat/#")


@WIDE
def test_an_offline_session_has_a_delete_button(node, administrator):
    with log_in(node, "ann", client_id="old", persistent=True):
        pass
    questions = []
    administrator.on("dialog", lambda dialog: (questions.append(dialog.message), dialog.accept()))
    visit(administrator, node, "client", id="old")
    press(administrator, "Delete session")
    see(administrator, "This client has no connection or session")
    assert "0 queued messages" in questions[0]


def test_dead_letters_are_listed_and_retried(cluster, tmp_path, page):
    with remote_broker("dunlin", tmp_path) as remote:
        node = start_gateway(cluster, tmp_path, f"mqtt://{remote.host}", max_packet_size=200)
        send(node, f"plant/{MARKUP}", bytes(300))
        wait_for_bridge(node, dead_letters=1)
        visit(page, node, "bridges")
        expect(column(page, "Topic")).to_have_text(f"plant/{MARKUP}")
        reload(node, hq=settings(f"mqtt://{remote.host}"))
        press(page, "Retry")
        wait_for_bridge(node, dead_letters=0, queued_messages=0, sent=1)
        visit(page, node, "overview")
        for tile in ("Connections", "Subscriptions"):
            expect(page.locator(f'.stat[data-key="{tile}"] .stat-value')).to_have_text("0")
