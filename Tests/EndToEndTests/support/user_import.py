"""Input files for `node user import`, and the command itself."""

import base64
import hashlib
import json

from support.directory_support import PASSWORD, admin

SALT = base64.b64encode(b"twelve bytes").decode()
KEY = base64.b64encode(hashlib.pbkdf2_hmac("sha512", PASSWORD.encode(), b"twelve bytes", 101)).decode()


def references(names):
    return [{"rolename": name} for name in names]


def client(name, *roles, **fields):
    return {"username": name, "password": KEY, "salt": SALT, "iterations": 101, "roles": references(roles), **fields}


def write(folder, **contents):
    path = folder / "dynamic-security.json"
    path.write_text(json.dumps({"groups": [], "roles": [], **contents}))
    return path


def run_import(node, path, *flags, status=0):
    done = admin(node, "user", "import", str(path), "--json", *flags)
    assert done.returncode == status, done
    assert KEY not in done.stdout + done.stderr
    return json.loads(done.stdout)
