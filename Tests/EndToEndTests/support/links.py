"""The connections and certificates of cluster links."""




def certificate_flags(authority, name):
    paths = {"cert": f"{name}.pem", "key": f"{name}.key", "ca": "ca.pem"}
    return [word for kind, path in paths.items() for word in (f"--link-tls-{kind}", str(authority.directory / path))]


def link_of(node):
    """The established links that peers have opened to the node."""
    return f"dst {node.address} dport = :{node.ports['link']}"
