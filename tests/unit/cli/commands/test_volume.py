"""`swarmd volume ls` prints what the nodes have, and names those that did not say."""

from tests.unit.cli.conftest import Cli


def volume(name: str, state: str, *used_by: str, size: int | None = 2048) -> dict[str, object]:
    return {
        "Name": name,
        "NodeID": "n1",
        "Hostname": "host1",
        "Driver": "local",
        "SizeBytes": size,
        "State": state,
        "UsedBy": used_by,
        "IsAnonymous": len(name) == 64,
    }


def test_volumes_are_sorted_and_anonymous_ones_are_shown_on_request(cli: Cli) -> None:
    volumes = [
        volume("db-10", "old copy", "db.10", size=None),
        volume("db-2", "in use", "db.2", "evil\x1b[2J"),
        volume("a" * 64, "orphan"),
    ]
    missing = [{"NodeID": "n2", "Hostname": "host2", "Error": "it is down"}]
    cli.answers({"GET /swarmd/volumes": {"Volumes": volumes, "Missing": missing}})
    ran = cli("volume", "ls")
    assert [line.rstrip() for line in ran.out.splitlines()] == [
        "NAME      NODE      DRIVER    SIZE      STATE      USED BY             LAST BACKUP",
        "db-2      host1     local     2KiB      in use     db.2, evil\\x1b[2J",
        "db-10     host1     local     N/A       old copy   db.10",
    ]
    assert (ran.code, ran.err) == (0, "The volumes of host2 are not listed: it is down\n")
    left = cli("volume", "ls", "--all", "--orphans", "--format", "{{.Name}}")
    assert left.out.split() == ["a" * 64, "db-10"]
