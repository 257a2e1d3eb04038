"""The keys of directory records, through the commands, storage and replication."""

from support.directory_support import ACCEPTED, BAD_CREDENTIALS, add_user, change, listed, login_code, secured_cluster


def test_user_names_are_compared_by_bytes_and_banned_addresses_by_value(cluster, tmp_path):
    first, second = secured_cluster(cluster, tmp_path, 2)
    composed, decomposed = "\u00e9", "e\u0301"
    add_user(first, composed)
    add_user(second, decomposed)
    assert [user["name"] for user in listed(first, "user")] == [decomposed, composed]
    change(first, "user", "delete", composed)
    assert (login_code(second, composed), login_code(second, decomposed)) == (BAD_CREDENTIALS, ACCEPTED)

    change(first, "ban", "add", "address", "::FFFF:127.9.9.9/120")
    assert [ban["value"] for ban in listed(second, "ban")] == ["127.9.9.0/24"]
    change(second, "ban", "delete", "address", "127.9.9.1/24")
    assert listed(first, "ban") == []
