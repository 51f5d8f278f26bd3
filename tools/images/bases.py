"""Stand-ins for the official images of Python and PostgreSQL, in this machine's versions."""

import functools
import os
import shutil
from pathlib import Path

from tools.images import debian
from tools.images.oci import Image, Layer
from tools.lab.busybox import busybox_tar

_PATH = "PATH=/usr/local/bin:/usr/bin:/bin"
_DATA = "/var/lib/postgresql/data"
_POSTGRES_ID = 70
#: Takes the official image's POSTGRES_USER, POSTGRES_DB, POSTGRES_PASSWORD and POSTGRES_PASSWORD_FILE.
_ENTRYPOINT = """#!/bin/sh
set -eu
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
  chown -R postgres:postgres "$PGDATA"
  chmod 700 "$PGDATA"
  exec start-stop-daemon --start --pidfile /none --chuid postgres:postgres --exec "$0" -- "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  user=${POSTGRES_USER:-postgres}
  database=${POSTGRES_DB:-$user}
  [ -z "${POSTGRES_PASSWORD_FILE:-}" ] || POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
  echo "${POSTGRES_PASSWORD:?set it, or POSTGRES_PASSWORD_FILE}" >/tmp/password
  initdb --username="$user" --pwfile=/tmp/password --encoding=UTF8 --auth-local=trust --auth-host=scram-sha-256
  rm /tmp/password
  echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
  printf '%s\\n' "listen_addresses = '*'" "jit = off" >>"$PGDATA/postgresql.conf"
  [ "$database" = postgres ] || echo "CREATE DATABASE \\"$database\\"" | postgres --single postgres >/dev/null
fi
exec "$@"
"""


@functools.cache
def python() -> Image:
    """Python 3 with gunicorn and psycopg2."""
    packages = ("gunicorn", "python3-psycopg2")
    recipe = debian.Recipe("python", packages, "gunicorn|python3.*", compile_python)
    return Image((_busybox(), debian.layer(recipe)), {"Env": [_PATH], "Cmd": ["python3"]})


def python_to_build_on() -> Image:
    """The same for the shop's Dockerfile.  Its `pip` fetches nothing, and finds both libraries."""
    pip = "#!/bin/sh\nexec python3 -c 'import gunicorn, psycopg2'\n"
    return python().derived({"/usr/local/bin/pip": pip})


@functools.cache
def postgres() -> Image:
    """The server and its clients.  It sets up an empty data directory at its first start."""
    recipe = debian.Recipe(
        "postgres", ("postgresql",), r"postgresql(-client)?-\d+|tzdata", _arrange
    )
    return Image((_busybox(), debian.layer(recipe)), {}).derived(
        {
            "/usr/local/bin/docker-entrypoint.sh": _ENTRYPOINT,
            "/etc/passwd": f"root:x:0:0::/root:/bin/sh\npostgres:x:{_POSTGRES_ID}:{_POSTGRES_ID}::/:/bin/sh\n",
            "/etc/group": f"root:x:0:\npostgres:x:{_POSTGRES_ID}:\n",
        },
        Env=[_PATH, f"PGDATA={_DATA}"],
        Entrypoint=["docker-entrypoint.sh"],
        Cmd=["postgres"],
        StopSignal="SIGINT",
        Volumes={_DATA: {}},
    )


def _busybox() -> Layer:
    return Layer.of_tar(busybox_tar())


def compile_python(root: Path) -> None:
    """Without byte code, each start of a container would compile what it imports."""
    folders = [f"/{path.relative_to(root)}" for path in root.glob("usr/lib/python3*")]
    compileall = ("-m", "compileall", "-q", "--invalidation-mode", "unchecked-hash")
    debian.run("chroot", root, "/usr/bin/python3", *compileall, *folders)


def _arrange(root: Path) -> None:
    """Put the programs on the path, and make the folders that the server writes to."""
    (version,) = root.glob("usr/lib/postgresql/*")
    shutil.rmtree(version / "lib" / "bitcode", ignore_errors=True)
    (root / "usr/local/bin").mkdir(parents=True)
    for program in (version / "bin").iterdir():
        (root / "usr/local/bin" / program.name).symlink_to(f"/{program.relative_to(root)}")
    for folder in (root / _DATA.lstrip("/"), root / "var/run/postgresql"):
        folder.mkdir(parents=True)
        os.chown(folder, _POSTGRES_ID, _POSTGRES_ID)
