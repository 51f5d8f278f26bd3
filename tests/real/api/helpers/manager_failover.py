"""The helpers of `test_manager_failover` that other tests use too."""

#: The lab's hosts see this machine's /var/lib, and it may have a daemon.
SWARMD = (
    "from swarmd.client import remembered; remembered._OWN_DAEMON = (); "
    "from swarmd.cli.main import main; main()"
)
