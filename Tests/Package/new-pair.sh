#!/usr/bin/env bash
# A pair that is set up as the manual says fails over, and keepalived accepts its files. See hosts.sh for the arguments.
. Tests/Package/hosts.sh

boot_pair
install_package gw1 /dunlin.deb
install_package gw2 /dunlin.deb
on gw1 dunlin init --hosts 10.0.0.1,10.0.0.2 --virtual-address $virtual_address
on gw1 dunlin invite | on gw2 dunlin join -
add_device
expect_failovers
