"""Container images for the real tests, made of Debian's packages.  Nothing is pulled or installed.

__main__    `python -m tools.images` fills the cache, `.images`
bases       Python with gunicorn, and PostgreSQL
blog        WordPress and MariaDB; they take a minute, so the first test that needs them makes them
debian      a layer from packages of this machine's release, or of another
oci         layers and images, and how they get into a registry
patroni     PostgreSQL with Patroni, etcd and HAProxy; its test makes it

Needs root, apt, dpkg and busybox-static.  Delete `.images` to get newer packages.
"""
