"""Home Assistant's core and MQTT integration, which manages its session itself and therefore ignores CLIENT_ID.

It also reports `state ENTITY VALUE` when an entity changes. The web server and network discovery do not run.
"""

import asyncio
import contextlib
import pathlib
from typing import Any

from driver import CA, FILTER, HOST, PASSWORD, PORT, USER, read_requests, report
from homeassistant import bootstrap, config_entries, core, exceptions, loader


async def start_core() -> Any:
    hass = core.HomeAssistant(str(pathlib.Path.cwd()))
    hass.config.skip_pip = True
    pathlib.Path("configuration.yaml").touch()
    loader.async_setup(hass)
    hass.config_entries = config_entries.ConfigEntries(hass, {})
    await bootstrap.async_load_base_functionality(hass)
    for dependency in ("http", "file_upload"):
        hass.config.components.add(dependency)
    await hass.async_start()
    return hass


def on_state(event: Any) -> None:
    if state := event.data["new_state"]:
        report("state", state.entity_id, state.state)


def on_connection(is_connected: bool) -> None:
    if is_connected:
        report("connected")


async def main() -> None:
    hass = await start_core()
    # The integration can be imported only after the core has been set up.
    from homeassistant.components import mqtt

    async def publish(topic: str, payload: str) -> None:
        # After its own timeout, the call would return as if the message had been acknowledged.
        with contextlib.suppress(exceptions.HomeAssistantError, TimeoutError):
            await asyncio.wait_for(mqtt.async_publish(hass, topic, payload, qos=1), mqtt.client.TIMEOUT_ACK - 1)
            report("acknowledged", payload)

    hass.bus.async_listen("state_changed", core.callback(on_state))
    mqtt.async_subscribe_connection_status(hass, core.callback(on_connection))
    login = {"broker": HOST, "port": PORT, "username": USER, "password": PASSWORD}
    entry = config_entries.ConfigEntry(
        domain="mqtt",
        title=HOST,
        data=login | {"certificate": pathlib.Path(CA).read_text(), "protocol": mqtt.const.DEFAULT_PROTOCOL},
        options={},
        source="user",
        unique_id=None,
        version=mqtt.const.CONFIG_ENTRY_VERSION,
        minor_version=mqtt.const.CONFIG_ENTRY_MINOR_VERSION,
        discovery_keys={},
        subentries_data=None,
    )
    await hass.config_entries.async_add(entry)
    on_message = core.callback(lambda message: report("message", message.topic, message.payload))
    await mqtt.async_subscribe(hass, FILTER, on_message, qos=1)
    mqtt.async_on_subscribe_done(hass, FILTER, 1, core.callback(lambda: report("subscribed")))
    read_requests(lambda topic, payload: asyncio.run_coroutine_threadsafe(publish(topic, payload), hass.loop))
    await asyncio.Event().wait()


asyncio.run(main())
