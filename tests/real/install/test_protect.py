"""Four commands on a laptop take WordPress from Compose to three hosts, and protect it.

Then its copies are tried, its host dies, and a release that drops a table is undone.
"""

import json
import shutil

import pytest

from tests.real.debian_hosts import FLOATING_ADDRESS, boot_site
from tests.real.install.helpers.bucket import serve_bucket
from tests.real.packages import newest
from tools.images import blog, oci

pytestmark = pytest.mark.real

ACCOUNT = {"USER": "wp", "PASSWORD": "secret"}
SERVICES = {
    "db": {
        "image": "mariadb",
        "restart": "always",
        "environment": {"MARIADB_ROOT_PASSWORD": "root", "MARIADB_DATABASE": "wp"}
        | {f"MARIADB_{key}": value for key, value in ACCOUNT.items()},
        "volumes": ["./db:/var/lib/mysql"],
    },
    "web": {
        "image": "wordpress",
        "restart": "always",
        "environment": {"WORDPRESS_DB_HOST": "db", "WORDPRESS_DB_NAME": "wp"}
        | {f"WORDPRESS_DB_{key}": value for key, value in ACCOUNT.items()},
        "depends_on": ["db"],
        "ports": ["8080:80"],
        # So a trial passes only if both the files and the database have the first note.
        "healthcheck": {
            "test": "php notes.php | grep 'first.*first'",
            "interval": "10s",
            "retries": 30,
        },
    },
}
NOTES = r"""<?php
require 'wp-load.php';
if ($note = $_GET['add'] ?? '') {
    add_option("note_$note", $note);
    file_put_contents('wp-content/notes', "$note\n", FILE_APPEND);
}
if (isset($_GET['migrate'])) $wpdb->query('DROP TABLE wp_posts');
echo json_encode([
    'files' => file('wp-content/notes', FILE_IGNORE_NEW_LINES),
    'rows' => $wpdb->get_col("SELECT option_value FROM wp_options WHERE option_name LIKE 'note%'"),
    'has_posts' => (bool) $wpdb->get_var("SHOW TABLES LIKE 'wp_posts'"),
]);
"""
FILE = "/home/ops/shop/compose.yaml"
URL = f"http://{FLOATING_ADDRESS}:8080/notes.php"


def start_under_compose(site, host):
    for name in ("mariadb", "wordpress"):
        archive = oci.archive(getattr(blog, name)(), f"{name}:latest")
        host.run("docker", "load", data=archive, timeout_s=300)
    host.write("/srv/shop/compose.yaml", json.dumps({"services": SERVICES}))
    site.laptop.write(FILE, json.dumps({"services": SERVICES}))
    host.run("/given/docker-compose", "--project-directory=/srv/shop", "up", "-d", timeout_s=300)
    installer = "http://h1:8080/wp-admin/install.php"
    site.laptop.eventually(
        "WordPress answers", lambda: not site.laptop.tried("curl", "-fm20", installer)[0], 300
    )
    form = "weblog_title=Blog&user_name=ada&admin_email=ada@blog.test&admin_password=a&admin_password2=a"
    assert "Success!" in site.laptop.run("curl", "-sd", form, f"{installer}?step=2")
    host.run("docker", "exec", "-i", "shop-web-1", "tee", "notes.php", data=NOTES.encode())
    site.laptop.run("curl", "-sf", "http://h1:8080/notes.php?add=first")


def release(site):
    archive = oci.archive(blog.wordpress().derived({"/release": "2"}), "wordpress:2")
    for host in site.hosts[1:]:
        host.run("docker", "load", data=archive, timeout_s=300)
    services = SERVICES | {"web": SERVICES["web"] | {"image": "wordpress:2"}}
    site.laptop.write(FILE, json.dumps({"services": services}))
    site.swarmd("up")


def ask(site, query=""):
    laptop = site.laptop
    laptop.eventually("the site answers", lambda: not laptop.tried("curl", "-fm10", URL)[0], 300)
    return json.loads(laptop.run("curl", "-sf", f"{URL}?{query}"))


@pytest.mark.timeout(2400)
def test_the_site_outlives_its_host_and_a_bad_release(tmp_path, engine_bin):
    with boot_site(tmp_path, "trixie") as site:
        shutil.copy(engine_bin / "docker-compose", site.given)
        package = site.install_command(newest())
        bucket = serve_bucket(site)
        site.swarmd("node", "add", "--install-engine", "--package", package, *site.logins)
        start_under_compose(site, site.hosts[0])
        site.swarmd("up", "--take-over")
        said = site.swarmd("protect", "--yes", "--backup-to", bucket, "--pool-size", "2G")
        assert "If h1 dies, another host starts db and web" in said
        site.swarmd("swarm", "update", "--floating-address", FLOATING_ADDRESS)
        notes = ask(site, "add=second")
        assert notes["files"] == notes["rows"] == ["first", "second"]

        assert site.swarmd("protect", "--trial").count("of db and web works.") == 2
        assert "Still exposed" not in site.swarmd("protect")
        site.hosts[0].fail()
        assert ask(site) == notes

        site.swarmd("protect", "--yes")  # until the third host has the next mirror
        notes = ask(site, "add=third")
        release(site)
        assert not ask(site, "migrate&add=too-late")["has_posts"]
        site.swarmd("stack", "rollback", "--with-data", "--yes", "shop")
        assert ask(site) == notes
