"""Devices that have only RSA or a TLS buffer of 512 bytes, against a pair that `node init` has set up for them."""

import pytest

from support.real_clients import BEARSSL, MBEDTLS
from support.site_pair import numbered, site_pair

SMALL_DEVICE = BEARSSL.with_variables(TLS_BUFFER=512)
SUITES = {"ECDHE-RSA-AES128-GCM-SHA256": 0xC02F, "RSA-AES128-GCM-SHA256": 0x009C, "RSA-AES128-CBC-SHA": 0x002F}
PAYLOADS = [*numbered(30), *numbered(1, 3000)]


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    with site_pair(tmp_path_factory.mktemp("pair"), "--key-type rsa --tls-record-size 512") as pair:
        pair.publish(((f"plant/{number}", payload) for number, payload in enumerate(PAYLOADS)), retain=True)
        yield pair


def expect_messages_from_both_gateways(pair, library, pinned=None):
    for gateway in pair.gateways:
        with pair.start(library, "plant/#", address=gateway.host.address, pinned=pinned) as client:
            client.wait_for_payloads(PAYLOADS)
            assert client.errors() == ""


@pytest.mark.parametrize("suite", SUITES)
def test_a_device_with_one_rsa_suite_and_512_bytes_receives_a_burst(pair, suite):
    expect_messages_from_both_gateways(pair, SMALL_DEVICE.with_variables(TLS_SUITE=SUITES[suite]))


def test_an_rsa_key_can_be_pinned(pair):
    expect_messages_from_both_gateways(pair, SMALL_DEVICE, pair.save_certificate(pair.gateways[0]))


def test_mbedtls_accepts_the_rsa_certificates(pair):
    expect_messages_from_both_gateways(pair, MBEDTLS)
