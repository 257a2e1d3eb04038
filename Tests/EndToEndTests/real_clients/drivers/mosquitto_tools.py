"""mosquitto_sub and mosquitto_pub. All published messages have the topic of the first one."""

import os
import re
import subprocess
import sys
import threading

from driver import CA, CLIENT_ID, FILTER, HOST, PASSWORD, PORT, USER, report


def start(tool: str, client_id: str, *flags: str) -> subprocess.Popen[str]:
    login = ["-h", HOST, "-p", str(PORT), "--cafile", CA, "-u", USER, "-P", PASSWORD]
    session = ["-c", "-i", client_id] if CLIENT_ID else []
    command = ["stdbuf", "-oL", tool, "-d", "-q", "1", *login, *session, *flags]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)


def publish() -> None:
    payloads: list[str] = []
    publisher = None
    for line in sys.stdin:
        topic, payload = line.split()
        if publisher is None:
            publisher = start("mosquitto_pub", f"{CLIENT_ID}-pub", "-t", topic, "-l")
            threading.Thread(target=report_acknowledgements, args=(publisher, payloads), daemon=True).start()
        payloads.append(payload)
        print(payload, file=publisher.stdin)


def report_acknowledgements(publisher: subprocess.Popen[str], payloads: list[str]) -> None:
    for line in publisher.stdout or []:
        if found := re.search(r"received PUBACK \(Mid: (\d+)", line):
            report("acknowledged", payloads[int(found[1]) - 1])


subscriber = start("mosquitto_sub", CLIENT_ID, "-t", FILTER, "-F", "message %t %p")
threading.Thread(target=publish, daemon=True).start()
for output in subscriber.stdout or []:
    if output.startswith("message "):
        report(output.strip())
    elif "received CONNACK (0)" in output:
        report("connected")
    elif "received SUBACK" in output:
        report("subscribed")
os._exit(subscriber.wait())
