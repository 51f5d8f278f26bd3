"""Three projects on one external network move in, to another node, out, and in again.

The commands are typed on a laptop.  A client writes through nginx to WordPress's database, its
files and Redis, and keeps each write that was confirmed.
"""

import contextlib
import json
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.real.debian_hosts import boot_site
from tests.real.packages import newest
from tools.images import blog, oci

pytestmark = pytest.mark.real

ACCOUNT = {"USER": "wp", "PASSWORD": "secret"}
PROJECTS = {
    "proxy": {
        "nginx": {"ports": ["8080:80"], "volumes": ["./nginx.conf:/etc/nginx/nginx.conf:ro"]}
    },
    "cache": {"redis": {}},
    "blog": {
        "mariadb": {
            "environment": {"MARIADB_ROOT_PASSWORD": "root", "MARIADB_DATABASE": "wp"}
            | {f"MARIADB_{key}": value for key, value in ACCOUNT.items()},
            "volumes": ["./db:/var/lib/mysql"],
            "networks": ["default"],
        },
        "wordpress": {
            "environment": {"WORDPRESS_DB_HOST": "mariadb", "WORDPRESS_DB_NAME": "wp"}
            | {f"WORDPRESS_DB_{key}": value for key, value in ACCOUNT.items()},
            "depends_on": ["mariadb"],
            "networks": ["default", "web"],
        },
    },
}
NGINX = """
events {}
http { server {
  resolver 127.0.0.11 valid=1s ipv6=off;
  location / { set $name wordpress; proxy_pass http://$name; }
  # From the same socket, it asks for a name that only the engine answers.
  location /other { set $name other.invalid; proxy_pass http://$name; }
} }
"""
LEDGER = r"""<?php
require 'wp-load.php';
$redis = fsockopen('redis', 6379, timeout: 2);
if ($n = $_GET['n'] ?? '') {
    fwrite($redis, "APPEND rows $n,\r\n");
    $is_saved = fgets($redis)[0] === ':' && add_option("row_$n", $n)
        && file_put_contents('wp-content/rows', "$n,", FILE_APPEND);
    exit($is_saved ? 'saved' : 'failed');
}
fwrite($redis, "GET rows\r\n");
fgets($redis);
echo json_encode([
    'redis' => explode(',', fgets($redis)),
    'files' => explode(',', file_get_contents('wp-content/rows')),
    'database' => $wpdb->get_col("SELECT option_value FROM wp_options WHERE option_name LIKE 'row%'"),
]);
"""
URL = "http://h1:8080"
WRITE = f"""
n=0
until [ -e /tmp/stop ]; do
  n=$((n + 1))
  curl -sm1 -o /dev/null {URL}/other
  [ "$(curl -sm5 {URL}/ledger.php?n=$n)" != saved ] || echo $n
  sleep 0.5
done >>/tmp/confirmed
"""


def compose(host, project, *args):
    return host.run(
        "/given/docker-compose", f"--project-directory=/srv/{project}", *args, timeout_s=300
    )


def start_under_compose(site, host):
    host.run("docker", "network", "create", "web")
    for project, services in PROJECTS.items():
        file = {"services": {}, "networks": {"web": {"external": True}}}
        for name, keys in services.items():
            host.run(
                "docker",
                "load",
                data=oci.archive(getattr(blog, name)(), f"{name}:latest"),
                timeout_s=300,
            )
            file["services"][name] = {
                "image": name,
                "restart": "always",
                "networks": ["web"],
                **keys,
            }
        for machine, folder in ((host, "/srv"), (site.laptop, "/home/ops/shop")):
            machine.write(f"{folder}/{project}/compose.yaml", json.dumps(file))
            machine.write(f"{folder}/proxy/nginx.conf", NGINX)
        compose(host, project, "up", "--detach")
    installer = f"{URL}/wp-admin/install.php"
    site.laptop.eventually(
        "WordPress answers", lambda: not site.laptop.tried("curl", "-fm20", installer)[0], 180
    )
    form = "weblog_title=Blog&user_name=ada&admin_email=ada@blog.test&admin_password=a&admin_password2=a"
    assert "Success!" in site.laptop.run("curl", "-sd", form, f"{installer}?step=2")
    host.run("docker", "exec", "-i", "blog-wordpress-1", "tee", "ledger.php", data=LEDGER.encode())


@contextlib.contextmanager
def writing(laptop):
    laptop.run("touch", "/tmp/confirmed")
    with ThreadPoolExecutor(1) as meanwhile:
        client = meanwhile.submit(laptop.run, "sh", "-c", WRITE, timeout_s=2400)
        try:
            yield
        finally:
            laptop.run("touch", "/tmp/stop")
        client.result()


def check_writes(site):
    """The site takes writes, and has all that it has confirmed."""

    def list_confirmed():
        return site.laptop.run("cat", "/tmp/confirmed").split()

    count = len(list_confirmed())
    site.laptop.eventually("writes succeed", lambda: len(list_confirmed()) > count + 2, 120)
    confirmed = set(list_confirmed())
    stores = json.loads(site.laptop.run("curl", "-sf", f"{URL}/ledger.php"))
    assert {name: confirmed - set(rows) for name, rows in stores.items()} == {
        "redis": set(),
        "files": set(),
        "database": set(),
    }


def move(site, command, *projects):
    for project in projects:
        site.swarmd(*command.split(), "--file", f"{project}/compose.yaml")
        check_writes(site)


@pytest.mark.timeout(2400)
def test_every_write_is_there_each_time(tmp_path, engine_bin):
    with boot_site(tmp_path, "trixie") as site:
        host = site.hosts[0]
        site.hosts.pop().fail()  # two hosts are enough
        shutil.copy(engine_bin / "docker-compose", site.given)
        package = site.install_command(newest())
        site.swarmd("node", "add", "--install-engine", "--package", package, *site.logins[:2])
        start_under_compose(site, host)
        with writing(site.laptop):
            check_writes(site)
            move(site, "up --take-over", "blog")
            compose(host, "proxy", "up", "--detach", "--force-recreate")
            check_writes(site)
            host.reboot()
            check_writes(site)
            move(site, "up --take-over", "proxy", "cache")
            compose(host, "blog", "down")
            for service in ("blog_mariadb", "blog_wordpress", "cache_redis"):
                site.swarmd("volume", "move", service, "h2")
                check_writes(site)
            move(site, "down --hand-back", "cache", "proxy", "blog")
            assert not site.swarmd("service", "ls", "--quiet").strip()
            for project in PROJECTS:
                compose(host, project, "up", "--detach")
            check_writes(site)
            move(site, "up --take-over", "proxy", "cache", "blog")
