"""Certificate chains and revocation lists, and clients that use them."""

import ssl

from support.installation import succeed
from support.wire import Raw

CA = "basicConstraints=critical,CA:TRUE"
P256 = ("ec", "-pkeyopt", "ec_paramgen_curve:P-256")


class PKI:
    def __init__(self, folder):
        self.folder = folder

    def issue(self, name, issuer=None, *extensions, subject=None, key=P256, mask="utf8only", utf8=True):
        base = self.folder / name
        settings = base.with_suffix(".conf")
        lines = ["[req]", "distinguished_name=dn", f"string_mask={mask}", "[dn]", "[own]", "subjectKeyIdentifier=hash"]
        settings.write_text("\n".join([*lines, *extensions, ""]))
        command = ["openssl", "req", "-x509", "-config", settings, "-extensions", "own", "-newkey", *key, "-nodes"]
        command += ["-keyout", f"{base}.key", "-out", f"{base}.pem", "-subj", subject or f"/CN={name}"]
        if issuer:
            command += ["-CA", self.folder / f"{issuer}.pem", "-CAkey", self.folder / f"{issuer}.key"]
        succeed(*command, *(["-utf8"] if utf8 else []))

    def bundle(self, *names):
        path = self.folder / ("+".join(names) + ".bundle")
        path.write_text("".join((self.folder / f"{name}.pem").read_text() for name in names))
        return str(path)

    def revoke(self, issuer, *names, options=()):
        """Replaces the revocation list, and returns the flags that select it."""
        (self.folder / "index").write_text("")
        settings = self.folder / "ca.conf"
        settings.write_text(f"[ca]\ndefault_ca=own\n[own]\ndatabase={self.folder}/index\ndefault_md=default\n")
        base = self.folder / issuer
        command = ["openssl", "ca", "-config", settings, "-cert", f"{base}.pem", "-keyfile", f"{base}.key"]
        for name in names:
            succeed(*command, "-revoke", self.folder / f"{name}.pem")
        succeed(*command, "-gencrl", "-crldays", 1, *options, "-out", self.folder / "crl")
        return ["--tls-crl", str(self.folder / "crl")]

    def flags(self, *authorities, clients="required"):
        own = ["--tls-cert", self.bundle("server"), "--tls-key", str(self.folder / "server.key")]
        return [*own, "--tls-ca", self.bundle(*authorities), "--tls-client-certificates", clients]

    def client(self, *chain):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.load_verify_locations(self.folder / "root.pem")
        if chain:
            context.load_cert_chain(self.bundle(*chain), self.folder / f"{chain[0]}.key")
        return context


def dial(node, context, listener="mqtts", session=None):
    host, port = node.ready[listener].rsplit(":", 1)
    return Raw((host, int(port)), wrap=lambda plain: context.wrap_socket(plain, session=session))
