"""The programs in Examples do what their comments say."""

import subprocess
from types import SimpleNamespace

import pytest

from support.dunlin import PATIENCE, Client, Tool, until
from support.examples import program
from support.network import within_namespace

pytestmark = pytest.mark.full

# The address on which the examples listen.
BROKER = SimpleNamespace(name="the example", mqtt=("127.0.0.1", 1883))


def is_reached():
    try:
        Client(BROKER).close()
    except OSError:
        return False
    return True


def publish(*arguments):
    return subprocess.run(["mosquitto_pub", *arguments], capture_output=True, text=True, timeout=PATIENCE)


@pytest.fixture
def example(tmp_path):
    """Starts an example, and stops it when the test ends."""
    running = []

    def start(name):
        tool = Tool(program(name), cwd=tmp_path)
        running.append(tool)
        until(is_reached, f"an answer of {name}")
        return tool

    yield start
    for tool in running:
        tool.__exit__()


def test_the_gateway_example_prints_matching_messages(example):
    gateway = example("Gateway")
    publish("-t", "elsewhere", "-m", "1")
    publish("-t", "plant/line1/temperature", "-m", "21.5")
    assert gateway.line() == "plant/line1/temperature 21.5"


def test_the_orders_example_validates_and_rewrites_messages(example):
    example("Orders")
    with Client(BROKER) as customer:
        customer.subscribe("orders/#")
        order = ["-V", "5", "-q", "1", "-i", "press-4", "-t", "orders/bolts", "-m"]
        assert "Payload format invalid" in publish(*order, "many").stderr
        assert "Quota exceeded" in publish(*order, "1001").stderr
        assert not publish(*order, "100").stderr
        message = customer.receive()
    assert (message.topic, message.payload) == ("orders/bolts", b"100")
    assert message.properties.UserProperty == [("customer", "press-4"), ("left", "900")]


def test_the_accounts_example_authenticates_against_a_database(example, tmp_path):
    subprocess.run(program("Accounts", "add", "press-4", "secret"), cwd=tmp_path, check=True, timeout=PATIENCE)
    example("Accounts")
    message = ["-V", "5", "-q", "1", "-u", "press-4", "-m", "on"]
    assert publish(*message, "-P", "secret", "-t", "plant/press-4/state").returncode == 0
    assert publish(*message, "-P", "wrong", "-t", "plant/press-4/state").returncode != 0
    elsewhere = publish(*message, "-P", "secret", "-t", "plant/press-5/state")
    assert "Not authorized" in elsewhere.stderr


def test_the_packets_example_encodes_and_decodes_a_publish():
    done = subprocess.run(program("Packets"), capture_output=True, text=True, check=True, timeout=PATIENCE)
    assert done.stdout == "plant/press-4 on\n"


def test_the_press_example_receives_its_orders(cluster):
    node = cluster.node()
    with Client(node) as customer:
        customer.subscribe("done/press-4")
        for order in ["100 bolts", "5 nuts"]:
            with Tool(program("Press", node.host)) as press:
                assert press.line() == "ready"
                customer.publish("orders/press-4", order, qos=2)
                # The last order is redelivered if the program exited before the broker received its acknowledgement.
                until(lambda order=order: press.line() == f"pressing {order}", f"{order} pressed")
                until(lambda order=order: customer.receive().payload.decode() == order, f"{order} done")


def test_the_camera_example_publishes_its_image_and_retires(cluster, tmp_path):
    image = tmp_path / "latest.jpg"
    image.write_bytes(bytes(range(256)))
    node = cluster.node()
    with Client(node) as viewer, Tool(program("Camera", str(image), node.host)) as camera:
        viewer.subscribe("camera-2/image")
        assert camera.line() == "ready"
        viewer.publish("camera-2/command", "capture", qos=1)
        assert viewer.receive().payload == image.read_bytes()
        viewer.publish("cameras/command", "retire", qos=1)
        assert camera.line() == "retired"
        assert camera.line() == "ended the client has stopped"


@pytest.mark.parametrize("network", [2], indirect=True)
def test_the_member_example_joins_a_cluster(cluster, network):
    first, second = network.hosts
    node = cluster.node(address=first.address, prefix=first.prefix, ports={"gossip": 7946})
    with Tool([*second.prefix, *program("Member", first.address)]) as member:
        name = member.line().removeprefix("accepting clients as ").split(" ")[0]
        with within_namespace(first.prefix), Client(node) as client:
            client.subscribe(f"nodes/{name}")
            until(lambda: sorted(client.receive().payload.decode().split()) == sorted([node.name, name]), "both nodes")
