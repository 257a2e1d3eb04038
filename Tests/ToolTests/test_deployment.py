"""The files for Kubernetes and Docker are valid and consistent."""

import re
from pathlib import Path

import kubernetes_validate
import pytest
import yaml

MANIFEST = Path(__file__).resolve().parents[2] / "deploy/kubernetes/dunlin.yaml"
OBJECTS = {(item["kind"], item["metadata"]["name"]): item for item in yaml.safe_load_all(MANIFEST.read_text())}


@pytest.mark.parametrize("version", ["1.27", "1.37"])
@pytest.mark.parametrize("name", OBJECTS, ids="/".join)
def test_each_kubernetes_object_matches_the_schema_of_its_kind(name, version):
    kubernetes_validate.validate(OBJECTS[name], version, strict=True)


def test_kubernetes_probes_and_services_use_ports_that_the_container_declares():
    pod = OBJECTS["StatefulSet", "dunlin"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    for probe in ["startupProbe", "livenessProbe", "readinessProbe"]:
        assert ports[container[probe]["httpGet"]["port"]] == 7948
    for service in [item for (kind, _), item in OBJECTS.items() if kind == "Service"]:
        for port in service["spec"]["ports"]:
            assert ports[port["name"]] == port["port"]


def test_pods_require_the_secret_that_the_manifest_tells_how_to_create():
    (container,) = OBJECTS["StatefulSet", "dunlin"]["spec"]["template"]["spec"]["containers"]
    (variable,) = [item for item in container["env"] if item["name"] == "DUNLIN_CLUSTER_SECRET"]
    reference = variable["valueFrom"]["secretKeyRef"]
    assert not reference.get("optional")
    assert f"create secret generic {reference['name']} --from-literal={reference['key']}=" in MANIFEST.read_text()


def test_the_image_has_the_tag_of_this_version():
    (container,) = OBJECTS["StatefulSet", "dunlin"]["spec"]["template"]["spec"]["containers"]
    source = MANIFEST.parents[2] / "Sources/LocalBroker/Runtime/Broker/Broker+status.swift"
    assert container["image"] == "dunlin:" + re.search(r'let current\b.*"(.+)"', source.read_text())[1]


def test_a_stopping_pod_leaves_the_service_before_it_refuses_clients():
    pod = OBJECTS["StatefulSet", "dunlin"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    (notice,) = [int(item["value"]) for item in container["env"] if item["name"] == "DUNLIN_DRAIN_NOTICE"]
    probe = container["readinessProbe"]
    assert probe["periodSeconds"] * probe["failureThreshold"] < notice <= pod["terminationGracePeriodSeconds"] - 30


@pytest.mark.parametrize("optional_lines", ["#- ", ""], ids=["as shipped", "with optional lines"])
def test_every_compose_service_gets_the_same_secret_or_generated_key(optional_lines):
    text = (MANIFEST.parents[1] / "docker-compose.yml").read_text().replace("#- ", optional_lines)
    for service in yaml.safe_load(text)["services"].values():
        assert service["environment"]["DUNLIN_CLUSTER_SECRET"] == "${DUNLIN_CLUSTER_SECRET:-}"
        assert "cluster:/var/lib/dunlin-cluster" in service["volumes"]
        assert service["environment"]["DUNLIN_USERS"] == "${DUNLIN_USERS:-}"


def test_the_build_context_has_every_script_that_the_dockerfile_runs():
    root = MANIFEST.parents[2]
    used = set(re.findall(r"scripts/[\w./-]+", (root / "deploy/Dockerfile").read_text()))
    included = set(re.findall(r"^!(.+)$", (root / ".dockerignore").read_text(), re.MULTILINE))
    assert used and used <= included


def test_the_build_stage_copies_every_file_that_the_sources_embed():
    root = MANIFEST.parents[2]
    stage = (root / "deploy/Dockerfile").read_text().partition("\nFROM debian")[0]
    copied = set(re.findall(r"^COPY (\S+) ", stage, re.MULTILINE))
    included = copied & set(re.findall(r"^!(.+)$", (root / ".dockerignore").read_text(), re.MULTILINE))
    embedded = [
        (source.parent / name).resolve()
        for source in root.glob("Sources/**/*.c")
        for name in re.findall(r'^#embed "(.+?)"', source.read_text(), re.MULTILINE)
    ]
    assert embedded
    for file in embedded:
        assert file.is_file() and any(file.is_relative_to(root / folder) for folder in included), file
