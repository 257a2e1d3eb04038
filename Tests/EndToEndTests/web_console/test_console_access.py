"""The web console's Access view and Ban button, in a browser."""

import re

import pytest
from playwright.sync_api import expect

import support.page
from support.console import FREE
from support.directory_support import ACCEPTED, BANNED, PASSWORD, add_user, listed, log_in, login_code, secured_node
from support.dunlin import unique
from support.page import MARKUP, WIDE, address

browser, page = support.page.browser, support.page.page


@pytest.fixture(scope="module")
def node(shared_cluster, tmp_path_factory):
    flags = ["--console-user", "ann", "--console-viewer", "bob"]
    node = secured_node(shared_cluster, tmp_path_factory.mktemp("access"), ports=FREE, flags=flags)
    for user in ["ann", "bob"]:
        add_user(node, user)
    return node


def button(page, name):
    return page.get_by_role("button", name=name, exact=True)


def submit(page, fields, name="Save"):
    for label, value in fields.items():
        page.get_by_role("dialog").get_by_label(label).fill(value)
    button(page, name).click()


def enter(page, node, view, user="ann"):
    page.goto(address(node, view))
    submit(page, {"User name": user, "Password": PASSWORD}, "Log in")


def test_users_and_roles_are_managed_and_their_names_stay_text(node, page):
    user, role = unique(f"user {MARKUP}"), unique(f"role {MARKUP}")
    enter(page, node, "access")
    button(page, "Add role").click()
    submit(page, {"Name": role, "Write": "#/a"})
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("filter")
    submit(page, {"Write": f"a/#\n{MARKUP}\n"})
    expect(button(page, f"Edit {role}")).to_be_visible()
    button(page, "Add user").click()
    submit(page, {"Name": user, "Password": PASSWORD})
    button(page, f"Edit {user}").click()
    submit(page, {"Roles": role})
    expect(page.get_by_role("table", name="Users")).to_contain_text(role)
    with log_in(node, user) as client:
        assert client.publish("a/b") == ACCEPTED
    button(page, f"Disable {user}").click()
    expect(button(page, f"Enable {user}")).to_be_visible()
    button(page, f"Delete {user}").click()
    expect(button(page, f"Delete {user}")).to_have_count(0)
    assert user not in [item["name"] for item in listed(node, "user")]


@pytest.mark.full
def test_a_client_is_banned_and_unbanned(node, page):
    name = unique("noisy")
    with log_in(node, "bob", client_id=name):
        enter(page, node, f"client?id={name}")
        expect(page.get_by_text(f"Connected to {node.name} for")).to_be_visible()
        button(page, "Ban").click()
        expect(page.get_by_label("Kind").locator("option")).to_contain_text([name, "User: bob", "Address: 127."])
        submit(page, {"Reason": MARKUP})
        expect(page.get_by_text("Applied on all nodes.")).to_be_visible()
    assert login_code(node, "bob", client_id=name) == BANNED
    page.get_by_role("navigation").get_by_role("link", name="Access").click()
    expect(page.get_by_role("table", name="Bans")).to_contain_text(MARKUP)
    button(page, f"Unban {name}").click()
    expect(page.get_by_text("No bans.")).to_be_visible()
    assert login_code(node, "bob", client_id=name) == ACCEPTED


@WIDE
@pytest.mark.full
def test_the_access_view_names_the_members_on_which_a_ban_is_pending(node, page):
    page.route("**/api/v1/ban?kind=*", lambda route: route.fulfill(status=202, json={"pending": ["n7"]}))
    enter(page, node, "access")
    button(page, "Add ban").click()
    submit(page, {"Value": "c"})
    expect(page.get_by_role("main")).to_contain_text("still pending on n7")


@WIDE
def test_a_viewer_is_offered_no_changes(node, page):
    enter(page, node, "access", user="bob")
    expect(page.get_by_role("table", name="Users")).to_contain_text("ann")
    changes = page.get_by_role("main").get_by_role("button", name=re.compile("Add|Edit|Dis|Delete|[Bb]an|Start"))
    expect(changes).to_have_count(0)
    with log_in(node, "bob") as client:
        page.goto(address(node, f"client?id={client.client_id}"))
        expect(page.get_by_text(f"Connected to {node.name} for")).to_be_visible()
        expect(changes).to_have_count(0)


@WIDE
@pytest.mark.full
def test_a_user_search_finds_users_beyond_the_first_page(node, page):
    def respond(route):
        is_last = "after=" in route.request.url
        user = {"name": "Zoe" if is_last else "adam", "roles": [], "disabled": False}
        route.fulfill(json={"items": [user], "next": None if is_last else "cursor"})

    page.route("**/api/v1/users?*", respond)
    enter(page, node, "access?search=zo")
    expect(page.get_by_role("table", name="Users").get_by_role("link")).to_have_text(["Zoe"])


@pytest.mark.full
@WIDE
def test_a_node_without_users_names_the_missing_setting(cluster, page):
    page.goto(address(cluster.node(ports=FREE), "access"))
    expect(page.get_by_text("Not enabled on this node")).to_have_count(3)
    expect(page.get_by_role("main")).to_contain_text("--data")
    expect(button(page, "Add user")).to_have_count(0)
