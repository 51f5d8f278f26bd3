"""All the code that only managers need.  A worker does not import this module.

`Ports.load_manager_code` imports it in a thread.  After that, a lazy import of one of these
modules costs nothing.
"""

from swarmd.api.extensions import doctor
from swarmd.api.writes import network, policies
from swarmd.ca import crypto
from swarmd.daemon import manager_api
from swarmd.daemon.lifecycle import init, recover, restore
from swarmd.manager import autolock, manager
from swarmd.raft import recovery, storage

__all__ = [
    "autolock",
    "crypto",
    "doctor",
    "init",
    "manager",
    "manager_api",
    "network",
    "policies",
    "recover",
    "recovery",
    "restore",
    "storage",
]
