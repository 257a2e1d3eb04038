"""Files with cluster keys."""

from support.keys import Keys


def key_file(path, key):
    keys = Keys(path)
    keys.write(key)
    return keys
