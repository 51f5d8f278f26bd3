"""Creates WireGuard links, in the kernel or with wireguard-go.  Every function raises OSError."""

from swarmd.linux.background import STOPS_LAST, apart
from swarmd.model.networking.devices import TUNNEL
from swarmd.ports import Kernel

#: A link that exists only for a test.
PROBE_LINK = f"{TUNNEL}probe"


async def check_support(kernel: Kernel) -> None:
    """Test whether WireGuard works by creating a link, since a module may exist yet not load."""
    if await kernel.run("test", "-d", "/proc/sys/net/ipv6") != 0:
        raise OSError("IPv6 is switched off at boot")
    await kernel.run("ip", "link", "add", PROBE_LINK, "type", "wireguard")
    # The deletion is the real test.  The creation also fails if a killed daemon has left the link
    # behind.
    is_in_kernel = await kernel.run("ip", "link", "del", PROBE_LINK) == 0
    if not is_in_kernel and await kernel.run("wireguard-go", "--version") != 0:
        raise OSError("the kernel has no WireGuard")


async def create_link(kernel: Kernel, name: str) -> None:
    """Create a link.  If wireguard-go provides it, that process ends when the link is deleted."""
    if await kernel.run("ip", "link", "add", name, "type", "wireguard") == 0:
        return
    unit_prefix = await apart(kernel, "Encrypted networks of the swarm", STOPS_LAST, "wireguard")
    # wireguard-go detaches once its link can be set up.  With logging on, it would keep our pipe open.
    await kernel.output(*unit_prefix, "env", "-u", "LOG_LEVEL", "wireguard-go", name)


async def generate_key(kernel: Kernel) -> str:
    """Return a new private key."""
    return (await kernel.output("wg", "genkey")).strip()


async def derive_public_key(kernel: Kernel, private_key: str) -> str:
    """Return the public key of a private one."""
    return (await kernel.feed(private_key, "wg", "pubkey")).strip()


async def listen(kernel: Kernel, name: str, private_key: str, port: int) -> None:
    """Give a link its key and its port."""
    text = f"[Interface]\nPrivateKey = {private_key}\nListenPort = {port}\n"
    await kernel.feed(text, "wg", "addconf", name, "/dev/stdin")


def describe_failure(error: OSError, port: int) -> str:
    """Say why a link could not be set up, with the remedy if it is known."""
    if "Address already in use" in str(error):
        return (
            f"another program has {port}/udp; stop it, or start `swarmd daemon` with another "
            "--encrypted-port"
        )
    return str(error)
