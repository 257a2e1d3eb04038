"""The HTTP API: any node answers for the whole cluster."""

import http.client
import json
import signal
from contextlib import closing

import pytest

from support.api import found, get
from support.console import FREE, TOKEN, ask
from support.documentation import names
from support.dunlin import PATIENCE, ROOT, Client, unique, until
from support.openapi import PATHS, validate_response


@pytest.fixture(scope="module")
def three(shared_cluster):
    """Nodes that know each other."""
    nodes = []
    for _ in range(3):
        nodes.append(shared_cluster.node(join=nodes[:1], ports=FREE))
    for node in nodes:
        until(lambda node=node: len(found(node, "nodes")["items"]) == 3, "all nodes answer")
    return nodes


def test_responses_match_the_openapi_document(three):
    asked = {"id": "known", "publish": "known/1", "topic": "known/1"}
    with Client(three[1], client_id="known") as client:
        client.subscribe("known/#", qos=1)
        client.subscribe("$share/known/jobs", qos=1)
        client.publish("known/1", "x", qos=1, retain=True)
        until(lambda: found(three[0], "retained")["items"], "the message is everywhere")
        for path, operations in PATHS.items():
            # These need a data directory. See test_api_directory.py and test_bridge_dead_letters.py.
            if path.removesuffix("s") in ["/user", "/role", "/ban", "/dead-letter"]:
                continue
            answers = operations["get"]["responses"]["200"]["content"]
            if "application/json" not in answers:
                continue
            needed = {one["name"] for one in operations["get"].get("parameters", [])} & set(asked)
            answer = found(three[0], path[1:], **{name: asked[name] for name in needed})
            validate_response("GET", path, 200, answer)
            assert answer.get("items") != [] or path in ["/trace", "/bridges", "/stations", "/alerts", "/queue"], path
    documented = names((ROOT / "docs/reference/http-api.md").read_text(), "path below `/api/v1/`")
    assert {f"/{path}" for path in documented} == {path for path in PATHS if "get" in PATHS[path]}
    status, problem = get(three[0], "clients", limit=0)
    assert status == 400
    validate_response("GET", "/clients", status, problem)


def test_clients_of_all_nodes_are_listed_page_by_page(three):
    prefix = unique("page")
    clients = [Client(three[number % 3], client_id=f"{prefix}-{number}") for number in range(10)]
    try:
        seen, after, pages = [], "", 0
        while pages == 0 or after:
            answer = found(three[pages % 3], "clients", search=f"{prefix}-*", limit=3, after=after)
            seen += [(client["node"], client["id"]) for client in answer["items"]]
            after, pages = answer.get("next"), pages + 1
        assert sorted(seen) == sorted((three[number % 3].name, f"{prefix}-{number}") for number in range(10))
        assert pages == 4
        only = found(three[0], "clients", search=prefix, node=three[2].name)["items"]
        assert {client["node"] for client in only} == {three[2].name}
    finally:
        for client in clients:
            client.close()


def test_any_node_finds_a_client_whatever_characters_its_id_has(three):
    name = unique('<img src=x onerror=alert(1)> "a" & b/ü')
    with Client(three[2], client_id=name):
        for node in three:
            client = found(node, "client", id=name)["client"]
            assert (client["id"], client["node"], client["state"]) == (name, three[2].name, "connected")
    status, problem = get(three[0], "client", id="nobody")
    assert status == 404 and "nobody" in problem["detail"]


def test_settings_report_their_sources(three):
    for node in three:
        answer = found(three[0], "settings", node=node.name)
        settings = {item.pop("setting"): item for item in answer["settings"]}
        assert answer["node"] == node.name
        assert settings["name"] == {"value": node.name, "from": "command line"}
        assert settings["drain-notice"] == {"value": "0"}


def test_an_api_error_names_the_invalid_parameter(three):
    for path, parameters, word in [
        ("clients", {"serch": "a"}, "'serch'"),
        ("clients", {"state": "asleep"}, "connected or disconnected"),
        ("clients", {"after": "nonsense"}, "'after'"),
        ("client", {}, "'id'"),
    ]:
        status, problem = get(three[0], path, **parameters)
        assert status == 400 and word in problem["detail"], problem
    assert get(three[0], "status", node="n9")[0] == 404


def test_an_error_status_moves_to_a_header_only_on_request(three):
    status, problem = get(three[0], "client", id="nobody")
    assert status == 404
    headers = {"Dunlin-Status": "header"}
    with closing(http.client.HTTPConnection(three[0].ready["console"], timeout=PATIENCE)) as connection:
        connection.request("GET", "/api/v1/client?id=nobody", headers=headers)
        answer = connection.getresponse()
        assert (answer.status, answer.headers["Dunlin-Status"], json.load(answer)) == (200, "404", problem)
    assert ask(three[0], "/nothing", headers)[0] == 404


def test_a_node_that_hangs_is_named_and_does_not_hold_up_the_others(cluster):
    nodes = []
    for _ in range(3):
        nodes.append(cluster.node(join=nodes[:1], ports=FREE, flags=["--gossip-profile", "wan"]))
    until(lambda: len(found(nodes[0], "nodes")["items"]) == 3, "all nodes answer")
    nodes[2].pause()
    try:
        answer = found(nodes[0], "nodes")
        assert [item["node"]["name"] for item in answer["items"]] == ["n1", "n2"]
        assert answer["nodes"] == [{"name": "n3", "answer": "silent"}]
        assert get(nodes[0], "status", node="n3")[0] == 504
        assert found(nodes[1], "clients")["nodes"] == [{"name": "n3", "answer": "silent"}]
    finally:
        nodes[2].process.send_signal(signal.SIGCONT)
    until(lambda: len(found(nodes[0], "nodes")["items"]) == 3, "it is back")


def test_the_metrics_permission_does_not_grant_api_access(cluster, tmp_path):
    (tmp_path / "tokens").write_text(f"metrics {TOKEN}\nview {TOKEN[::-1]}\n")
    flags = ["--console-token-file", str(tmp_path / "tokens"), "--console-anonymous", "nobody"]
    node = cluster.node(ports=FREE, flags=flags)
    for token, path, status in [
        (TOKEN, "/metrics", 200),
        (TOKEN, "/api/v1/nodes", 403),
        (TOKEN[::-1], "/metrics", 200),
        (TOKEN[::-1], "/api/v1/nodes", 200),
    ]:
        assert ask(node, path, {"Authorization": f"Bearer {token}"})[0] == status
    assert ask(node, "/api/v1/nodes")[0] == 401
