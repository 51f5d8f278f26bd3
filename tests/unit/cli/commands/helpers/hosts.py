"""The helpers of `test_hosts` that other tests use too."""

from swarmd.cli.commands.hosts.facts import Facts

BARE = Facts("h", "debian 12", "amd64", has_systemd=True, has_docker=True, engine="inactive")
