"""Prometheus evaluates the shipped alerting rules on series with the labels of the documented scrape configurations."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).resolve().parents[2]

pytestmark = pytest.mark.skipif(
    not shutil.which("promtool") and not os.environ.get("CI"), reason="Prometheus is not installed"
)


def documented(page, word):
    blocks = re.findall(r"^```yaml\n(.*?)^```", (ROOT / "docs/operations" / page).read_text(), re.MULTILINE | re.DOTALL)
    (block,) = [block for block in blocks if word in block]
    return yaml.safe_load(block)


def jobs():
    monitor = documented("kubernetes.md", "PodMonitor")
    return {
        "static": documented("monitoring.md", "scrape_configs")["scrape_configs"][0]["job_name"],
        "PodMonitor": monitor["spec"]["selector"]["matchLabels"][monitor["spec"]["jobLabel"]],
        "PodMonitor without jobLabel": f"plant/{monitor['metadata']['name']}",
    }


def expect_alerts(folder, series, alerts):
    """After ten minutes with one sample per minute, exactly these alerts fire, once each."""
    check = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "10m",
        "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1} for alert in alerts],
    }
    inputs = [{"series": name, "values": values} for name, values in series.items()]
    test = {
        "rule_files": [str(ROOT / "deploy/prometheus/dunlin.rules.yml")],
        "tests": [{"interval": "1m", "input_series": inputs, "promql_expr_test": [check]}],
    }
    path = folder / "test.yml"
    path.write_text(yaml.safe_dump(test))
    done = subprocess.run(["promtool", "test", "rules", path], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("setup", jobs())
def test_rules_on_standard_metrics_match_only_the_documented_job(tmp_path, setup):
    values = {"up": "0+0x10", "process_open_fds": "95+0x10", "process_max_fds": "100+0x10"}
    series = {f'{name}{{job="{job}"}}': values[name] for name in values for job in [jobs()[setup], "postgres"]}
    expect_alerts(tmp_path, series, ["DunlinDown", "DunlinFilesShort"])


@pytest.mark.parametrize(
    ("state", "values", "alerts"),
    [
        pytest.param("dead", "0+0x5 1+0x4", ["DunlinMemberDead"], id="dead"),
        pytest.param("dead", "0+0x9 1", [], id="dead for less than a minute"),
        pytest.param("dead", "1+0x5 0+0x4", [], id="returned"),
        pytest.param("left", "1+0x10", [], id="left gracefully"),
    ],
)
def test_the_survivors_raise_one_alert_for_a_dead_member(tmp_path, state, values, alerts):
    series = {f'dunlin_members{{job="dunlin",instance="{node}",state="{state}"}}': values for node in ["n1", "n2"]}
    expect_alerts(tmp_path, series, alerts)


@pytest.mark.parametrize(
    ("values", "alerts"),
    [
        pytest.param("1+0x2 0+0x7", ["DunlinBridgeDown"], id="down"),
        pytest.param("1+0x7 0+0x2", [], id="short outage"),
        pytest.param("0+0x7 stale", [], id="taken over"),
    ],
)
def test_a_bridge_outage_is_not_hidden_by_another_gateway(tmp_path, values, alerts):
    series = {
        'dunlin_bridge_connected{job="dunlin",instance="n1",bridge="uplink"}': values,
        'dunlin_bridge_connected{job="dunlin",instance="n2",bridge="uplink"}': "1+0x10",
    }
    expect_alerts(tmp_path, series, alerts)


@pytest.mark.parametrize(("result", "fires"), [("sent", False), ("rejected", True), ("dropped", True)])
def test_a_bridge_that_discards_messages_raises_an_alert(tmp_path, result, fires):
    series = {f'dunlin_bridge_messages_total{{job="dunlin",bridge="uplink",result="{result}"}}': "0+1x10"}
    expect_alerts(tmp_path, series, ["DunlinBridgeLosingMessages"] if fires else [])


def test_a_nodes_alert_fires_unless_another_rule_covers_it(tmp_path):
    values = {"disk_pressure": "1+0x10", "bridge_down": "1+0x10", "member_dead": "1+0x10", "clock_skew": "0+0x10"}
    series = {f'dunlin_alerts{{kind="{kind}",severity="warning"}}': values[kind] for kind in values}
    expect_alerts(tmp_path, series, ["DunlinAlert"])


@pytest.mark.parametrize(("state", "alerts"), [("silent", ["DunlinStationUnwell"]), ("offline", [])])
def test_all_nodes_raise_one_alert_for_a_silent_station(tmp_path, state, alerts):
    labels = [f'job="dunlin",instance="{node}",station="ps07",state="{state}"' for node in ["n1", "n2"]]
    expect_alerts(tmp_path, {f"dunlin_station_state{{{text}}}": "1+0x10" for text in labels}, alerts)
