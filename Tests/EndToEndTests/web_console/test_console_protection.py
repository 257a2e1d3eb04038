"""The web console shows which subscribers a failover would cost messages."""

from playwright.sync_api import expect

import support.page
from support.console import FREE
from support.dunlin import Client
from support.failover import wait_for_copies
from support.page import WIDE, address

browser, page = support.page.browser, support.page.page


@WIDE
def test_the_overview_links_to_unprotected_subscribers_and_the_remedy(cluster, page):
    flags = ["--replicas", "1", "--failover-replay", "plant/#"]
    first = cluster.node(ports=FREE, flags=flags)
    second = cluster.node(join=[first], ports=FREE, flags=flags)
    wait_for_copies([first, second])
    with (
        Client(first, "historian", clean=False, expiry=3600) as historian,
        Client(first, "panel") as panel,
        Client(second, "dashboard") as dashboard,
    ):
        historian.subscribe("office/#", 1)
        panel.subscribe("plant/#")
        dashboard.subscribe("office/#")
        page.goto(address(first))
        expect(page.get_by_role("heading", name="Healthy")).to_be_visible()
        page.get_by_role("link", name="1 of 3 subscribers would miss messages").click()
        expect(page.get_by_role("row").filter(has_text="dashboard")).to_contain_text("clean session, QoS 0")
        expect(page.get_by_role("link", name="panel")).to_have_count(0)
        expect(page.get_by_text("Set failover-replay")).to_be_visible()
        page.get_by_role("link", name="dashboard").click()
        expect(page.get_by_role("definition").filter(has_text="misses messages")).to_be_visible()
