"""Builds keepalived's configuration, and the scripts that it runs.

The router with the highest priority takes the address.  The priority is the sum of three terms, and
each term outweighs the next: the node's fitness, whether it is the holder already, and its rank.
The rank differs on each node, so that two routers do not take over at the same moment.  A low
priority never disqualifies a node, so the last remaining node keeps the address however unfit it
is.

While swarmd is not running, a router may keep the address, but may not take it.  The other routers
may have dropped it from their lists of peers meanwhile.  It would then hear nothing from them, and
wrongly conclude that they are dead.

The *holder* is the node that has the floating address.  A node's *fitness* says how well the node
can serve clients.
"""

import os.path
import re
from ipaddress import IPv4Address

from swarmd.errors import ProgramError
from swarmd.ports.vrrp import ADVERT_INTERVAL_S, FITNESS_LIFETIME_S, Fitness, VrrpConfig

CONFIG = "keepalived.conf"
FITNESS = "fitness"
RENEWED_AT = "renewed-at"
_HOLDER_WEIGHT = 40
_FITNESS_WEIGHT = 80
#: From 2.3 on, keepalived refuses a program whose path leads through a link, as /bin usually is.
_SHELL = f"{os.path.realpath('/bin')}/sh"

_TEMPLATE = """\
# Written by swarmd, which ignores changes.
global_defs {{
    router_id swarmd
    vrrp_version 3
    script_user root
    enable_script_security
    # A busy host must not pass for a dead one.
    vrrp_priority -20
    max_auto_priority -1
    # After two holders have met, the one that stays announces itself again.
    vrrp_higher_prio_send_advert true
    vrrp_garp_master_delay 1
    vrrp_garp_lower_prio_delay 1
    vrrp_garp_master_refresh 10
}}
track_file fitness {{
    file "{folder}/{fitness}"
    weight {fitness_weight}
}}
track_file is_holder {{
    file "{folder}/is-holder"
    weight {holder_weight}
}}
vrrp_script is_renewed {{
    script "{shell} {folder}/is-renewed.sh"
    interval 2
    fall 2
    weight -{expiry_weight}
}}
vrrp_script may_hold {{
    script "{shell} {folder}/may-hold.sh"
    interval 2
    fall 2
}}
vrrp_instance swarmd {{
    state BACKUP
    interface {interface}
    virtual_router_id {router_id}
    priority {rank}
    advert_int {interval_s}
    unicast_src_ip {source}
    check_unicast_src
    unicast_peer {{
        {peers}
    }}
    virtual_ipaddress {{
        {address}/32
    }}
    track_file {{
        fitness
        is_holder
    }}
    track_script {{
        is_renewed
        may_hold
    }}
    notify "{shell} {folder}/notify.sh"
}}
"""


def build_config(config: VrrpConfig, folder: str) -> str:
    """Return the text of `CONFIG`.  Raises ProgramError."""
    if not re.fullmatch(r"\w[\w.-]*", config.interface, re.ASCII):
        raise ProgramError(f"keepalived cannot use the interface {config.interface!r}: rename it")
    address = IPv4Address(config.address)
    source = IPv4Address(config.source)
    peers = [IPv4Address(peer) for peer in config.peers]
    # A container's packets leave with its host's address, so it could pose as a peer.  But the host
    # has routed them, which lowers their TTL below 255.
    ttl_option = "" if config.is_routed else " min_ttl 255"
    # The lower a node's address, the higher its rank.  Ranks are spread evenly up to the holder's
    # weight.
    higher_peer_count = sum(peer > source for peer in peers)
    rank_step = _HOLDER_WEIGHT // (len(peers) + 1)
    return _TEMPLATE.format(
        shell=_SHELL,
        folder=folder,
        fitness=FITNESS,
        fitness_weight=_FITNESS_WEIGHT,
        holder_weight=_HOLDER_WEIGHT,
        expiry_weight=_FITNESS_WEIGHT * Fitness.READY,
        interface=config.interface,
        router_id=int(address) % 255 + 1,
        rank=1 + higher_peer_count * rank_step,
        interval_s=ADVERT_INTERVAL_S,
        source=source,
        # Without any peer, keepalived would use multicast, and disturb other routers.
        peers="\n        ".join(f"{peer}{ttl_option}" for peer in peers) or "127.0.0.1",
        address=address,
    )


def build_files(config: VrrpConfig, folder: str, uptime_s: int) -> dict[str, str]:
    """Return the files that must be in `folder` at the start, by name.  Raises ProgramError."""
    return {
        CONFIG: build_config(config, folder),
        FITNESS: f"{Fitness.FAILING}\n",
        RENEWED_AT: f"{uptime_s}\n",
        "is-holder": "0\n",
        "notify.sh": f'if [ "$3" = MASTER ]; then echo 1; else echo 0; fi >{folder}/is-holder\n',
        "may-hold.sh": f'read held <{folder}/is-holder\n[ "$held" = 1 ] || . {folder}/is-renewed.sh\n',
        "is-renewed.sh": (
            f"read now _ </proc/uptime\nread renewed <{folder}/{RENEWED_AT}\n"
            f"[ $((${{now%.*}} - renewed)) -lt {FITNESS_LIFETIME_S} ]\n"
        ),
    }
