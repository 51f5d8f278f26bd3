"""Stand-ins for the official images of WordPress and MariaDB, in this machine's versions.

They take the official variables, and declare the same volumes.
"""

import functools
import os
import shutil
from pathlib import Path

from tools.images import debian
from tools.images.oci import Image, Layer
from tools.lab.busybox import busybox_tar

_MARIADB_ENTRYPOINT = r"""#!/bin/sh
set -eu
case $1 in -*) set -- mariadbd "$@" ;; esac
[ "$1" = mariadbd ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
  find /var/lib/mysql ! -user mysql -exec chown mysql:mysql {} +
  exec start-stop-daemon --start --pidfile /none --chuid mysql:mysql --exec "$0" -- "$@"
fi
if [ ! -d /var/lib/mysql/mysql ]; then
  cat >/tmp/accounts.sql <<SQL
FLUSH PRIVILEGES;
ALTER USER root@localhost IDENTIFIED BY '$MARIADB_ROOT_PASSWORD';
CREATE DATABASE \`$MARIADB_DATABASE\`;
GRANT ALL ON \`$MARIADB_DATABASE\`.* TO '$MARIADB_USER'@'%' IDENTIFIED BY '$MARIADB_PASSWORD';
SQL
  mariadb-install-db --rpm --skip-name-resolve --skip-test-db
  mariadbd --bootstrap </tmp/accounts.sql
  rm /tmp/accounts.sql
fi
exec "$@"
"""
#: The default redo log would add 96 MB to each copy of the data.
_MARIADB_CONFIG = """[client-server]
socket = /run/mysqld/mysqld.sock
[mariadbd]
datadir = /var/lib/mysql
skip-name-resolve
innodb-log-file-size = 8M
"""
_WORDPRESS_ENTRYPOINT = """#!/bin/sh
set -eu
[ "$1" = apache2-foreground ] || exec "$@"
if [ ! -e index.php ] && [ ! -e wp-includes/version.php ]; then
  echo "Copying WordPress to $PWD" >&2
  cp -a /usr/src/wordpress/. .
  chown -R www-data:www-data .
fi
if [ ! -s wp-config.php ]; then
  sed "s/RANDOM/$(head -c 32 /dev/urandom | sha1sum | cut -c -40)/" /usr/src/wp-config.php >wp-config.php
  chown www-data:www-data wp-config.php
fi
exec "$@"
"""
_WORDPRESS_CONFIG = """<?php
foreach (['DB_HOST', 'DB_NAME', 'DB_USER', 'DB_PASSWORD'] as $name) {
    define($name, getenv("WORDPRESS_$name"));
}
define('DB_CHARSET', 'utf8mb4');
foreach (['AUTH', 'SECURE_AUTH', 'LOGGED_IN', 'NONCE'] as $name) {
    define("{$name}_KEY", "$name key RANDOM");
    define("{$name}_SALT", "$name salt RANDOM");
}
$table_prefix = 'wp_';
if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') {
    $_SERVER['HTTPS'] = 'on';
}
eval(getenv('WORDPRESS_CONFIG_EXTRA') ?: '');
require_once ABSPATH . 'wp-settings.php';
"""
#: Unlike the official image, this one looks for no updates and sends no mail.
_OFFLINE_PLUGIN = """<?php
add_filter('pre_http_request', fn () => new WP_Error('offline', 'This image makes no requests.'));
add_filter('pre_wp_mail', '__return_false');
"""
_APACHE_COMMAND = "#!/bin/sh\nrm -f /tmp/apache2.pid\nexec apache2 -DFOREGROUND\n"
_APACHE_CONFIG = """LoadModule mpm_prefork_module /usr/lib/apache2/modules/mod_mpm_prefork.so
LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
LoadModule dir_module /usr/lib/apache2/modules/mod_dir.so
LoadModule mime_module /usr/lib/apache2/modules/mod_mime.so
LoadModule php_module /usr/lib/apache2/modules/libphp.so
Listen 80
ServerName localhost
User www-data
Group www-data
DefaultRuntimeDir /tmp
PidFile /tmp/apache2.pid
TypesConfig /etc/mime.types
DocumentRoot /var/www/html
DirectoryIndex index.php
AddHandler application/x-httpd-php .php
ErrorLog /dev/stderr
TransferLog /dev/stdout
IncludeOptional conf-enabled/*.conf
"""
_PHP_CONFIG = """extension = mysqlnd
extension = mysqli
extension = ctype
extension = fileinfo
extension = iconv
zend_extension = opcache
display_errors = off
log_errors = on
"""


@functools.cache
def mariadb() -> Image:
    """The server and its client.  It sets up an empty data directory at its first start."""
    packages = ("mariadb-server-core", "mariadb-client-core")
    recipe = debian.Recipe("mariadb", packages, "mariadb-.*-core", _arrange_mariadb)
    return _make_base(recipe, "mysql", 999).derived(
        {
            "/usr/local/bin/docker-entrypoint.sh": _MARIADB_ENTRYPOINT,
            "/etc/mysql/my.cnf": _MARIADB_CONFIG,
        },
        Cmd=["mariadbd"],
        ExposedPorts={"3306/tcp": {}},
        Volumes={"/var/lib/mysql": {}},
    )


@functools.cache
def wordpress() -> Image:
    """Apache with PHP.  It copies WordPress into an empty volume at its first start."""
    packages = ("wordpress", "wordpress-theme-twentytwentythree", "apache2", "libapache2-mod-php")
    taken = r"wordpress.*|apache2-bin|media-types|tzdata|php-getid3|php[\d.]+-(cli|common|mysql|opcache)"
    recipe = debian.Recipe("wordpress", packages, taken, _arrange_wordpress)
    return _make_base(recipe, "www-data", 33).derived(
        {
            "/usr/local/bin/docker-entrypoint.sh": _WORDPRESS_ENTRYPOINT,
            "/usr/local/bin/apache2-foreground": _APACHE_COMMAND,
            "/usr/local/etc/php/conf.d/docker.ini": _PHP_CONFIG,
            "/etc/apache2/apache2.conf": _APACHE_CONFIG,
            "/usr/src/wp-config.php": _WORDPRESS_CONFIG,
            "/usr/src/wordpress/wp-content/mu-plugins/offline.php": _OFFLINE_PLUGIN,
        },
        Env=["PHP_INI_SCAN_DIR=/usr/local/etc/php/conf.d"],
        Cmd=["apache2-foreground"],
        ExposedPorts={"80/tcp": {}},
        StopSignal="SIGWINCH",
        Volumes={"/var/www/html": {}},
        WorkingDir="/var/www/html",
    )


def _make_base(recipe: debian.Recipe, user: str, user_id: int) -> Image:
    return Image((Layer.of_tar(busybox_tar()), debian.layer(recipe)), {}).derived(
        {
            "/etc/passwd": f"root:x:0:0::/root:/bin/sh\n{user}:x:{user_id}:{user_id}::/:/bin/sh\n",
            "/etc/group": f"root:x:0:\n{user}:x:{user_id}:\n",
        },
        Env=["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin"],
        Entrypoint=["docker-entrypoint.sh"],
    )


def _arrange_mariadb(root: Path) -> None:
    """Drop large tools, and make the folders that the server writes to."""
    for name in ("innochecksum", "mariadb-check", "mariadb-upgrade", "resolveip"):
        (root / "usr/bin" / name).unlink()
    for folder in (root / "var/lib/mysql", root / "run/mysqld"):
        folder.mkdir(parents=True)
        os.chown(folder, 999, 999)


def _arrange_wordpress(root: Path) -> None:
    """Undo Debian's layout, and drop the codecs of an extension that is left out."""
    packaged = root / "usr/share/wordpress"
    for name in ("wp-config.php", ".htaccess", "wp-includes/certificates/ca-bundle.crt"):
        (packaged / name).unlink()
    shutil.copytree(packaged, root / "usr/src/wordpress")  # follows the links to other packages
    shutil.rmtree(packaged)
    (root / "var/www/html").mkdir(parents=True)
    os.chown(root / "var/www/html", 33, 33)
    for name in ("usr/bin/php{}", "usr/lib/apache2/modules/libphp{}.so"):
        (versioned,) = root.glob(name.format("[0-9]*"))
        (root / name.format("")).symlink_to(versioned.name)
    for name in ("aom", "dav1d", "gav1", "rav1e", "SvtAv1Enc", "x265"):
        for library in list(root.glob(f"usr/lib/*/lib{name}.so*")):
            library.unlink()
