"""Changes the ACL file of a running node."""

import signal

WRITER = "clientid writer\ntopic #\n"


def change(path, content, *nodes):
    starts = [node.log_length() for node in nodes]
    path.with_name("new").write_text(content)
    path.with_name("new").replace(path)
    for node, start in zip(nodes, starts, strict=True):
        node.process.send_signal(signal.SIGHUP)
        node.wait_for_log("ACL file", start)
