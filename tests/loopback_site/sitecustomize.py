"""Refuses connections, datagrams and name look-ups beyond the loopback, and logs each attempt.

A child process imports this file when it starts.  So it imports next to nothing itself: tests check
which modules a command loads.
"""

import _socket
import errno
import os
import sys

#: Gives a child process the path of the log.
LOG_VARIABLE = "SWARMD_TEST_REFUSED_LOG"
#: The guard is off while this is None.
log_path: str | None = None

_LOCAL_NAMES = (None, "", "localhost")
_IPV4_MAPPED = bytes(10) + b"\xff\xff"
_guarded_classes: set[type] = set()


def _parse_ip(host: str | bytes) -> bytes | None:
    for family in (_socket.AF_INET, _socket.AF_INET6):
        try:
            packed = _socket.inet_pton(family, os.fsdecode(host).partition("%")[0])
        except (OSError, ValueError):
            continue
        return packed.removeprefix(_IPV4_MAPPED)
    return None


def _is_loopback(host: str | None) -> bool:
    """The kernel takes the unspecified address for the loopback too."""
    if host in _LOCAL_NAMES:
        return True
    packed = _parse_ip(host)
    if packed is None:
        return False
    return not any(packed) or (
        packed[0] == 127 if len(packed) == 4 else int.from_bytes(packed) == 1
    )


def _log(attempt: str) -> None:
    with open(log_path, "a") as log:  # noqa: PTH123 - pathlib is a large import
        log.write(f"{attempt}\n")


def _check_address(address: tuple | None) -> None:
    if log_path and address and not _is_loopback(address[0]):
        _check_lookup(address[0])
        _log(f"a packet to {address}")
        raise OSError(errno.ENETUNREACH, f"this test may not reach {address}")


def _check_socket(sock: _socket.socket, address: tuple | None) -> None:
    if sock.family in (_socket.AF_INET, _socket.AF_INET6):
        _check_address(address)


def _refuse_lookup(host: str) -> None:
    # smtplib and http.server ask for the machine's own name, and do without an answer.
    # The C library asks no server for a name with a space.
    if host != _socket.gethostname() and not _is_loopback(host) and " " not in str(host):
        _log(f"a look-up of {host!r}")
    reason = f"Name or service not known: this test may not look up {host!r}"
    raise _socket.gaierror(_socket.EAI_NONAME, reason)


def _check_lookup(host: str | None, *_: object) -> None:
    if log_path and host not in _LOCAL_NAMES and _parse_ip(host) is None:
        _refuse_lookup(host)


def _check_before(owner: type, name: str, check) -> None:
    method = getattr(owner, name)

    def checked(*args, **kwargs):
        check(*args, **kwargs)
        return method(*args, **kwargs)

    setattr(owner, name, checked)


class _Wrapper:
    def __init__(self, wrapped: object) -> None:
        self._wrapped = wrapped

    def __getattr__(self, name: str) -> object:
        return getattr(self._wrapped, name)


class _CheckedTransport(_Wrapper):
    def sendto(self, data: bytes, addr: tuple | None = None) -> None:
        if isinstance(addr, tuple):
            _check_address(addr)
        self._wrapped.sendto(data, addr)


class _CheckedProtocol(_Wrapper):
    def connection_made(self, transport: object) -> None:
        self._wrapped.connection_made(_CheckedTransport(transport))


def _guard_uvloop(loop_class: type) -> None:
    """Its C library makes its own system calls, which raise no audit events."""
    create_endpoint = loop_class.create_datagram_endpoint

    async def create_checked_endpoint(loop, factory, local_addr=None, remote_addr=None, **options):
        if isinstance(remote_addr, tuple):
            _check_address(remote_addr)
        protocol = factory()
        transport, _ = await create_endpoint(
            loop, lambda: _CheckedProtocol(protocol), local_addr, remote_addr, **options
        )
        return _CheckedTransport(transport), protocol

    loop_class.create_datagram_endpoint = create_checked_endpoint
    checks = {
        "create_connection": lambda _, _f, host=None, port=None, **_o: _check_address((host, port)),
        "sock_connect": lambda _, sock, address: _check_socket(sock, address),
        "getaddrinfo": lambda _, host, *_port, **_options: _check_lookup(host),
    }
    for name, check in checks.items():
        _check_before(loop_class, name, check)


def _guard_socket(socket_class: type) -> None:
    """These methods look a name up before they raise their audit event."""
    for name in ("connect", "connect_ex", "sendto"):
        _check_before(socket_class, name, lambda sock, *args: _check_socket(sock, args[-1]))


def _guard_imported_classes(*_: object) -> None:
    """Called for each new socket.  uvloop makes a pair of them when it starts to run."""
    for module, name, guard in (
        ("socket", "socket", _guard_socket),
        ("uvloop", "Loop", _guard_uvloop),
    ):
        found = getattr(sys.modules.get(module), name, None)
        if isinstance(found, type) and found not in _guarded_classes:
            _guarded_classes.add(found)
            guard(found)


_HANDLERS = {
    "socket.__new__": _guard_imported_classes,
    "socket.connect": _check_socket,
    "socket.sendto": _check_socket,
    "socket.sendmsg": _check_socket,
    "socket.getaddrinfo": _check_lookup,
    "socket.gethostbyname": _check_lookup,
    "socket.gethostbyaddr": _refuse_lookup,
    "socket.getnameinfo": _check_address,
}


def audit(event: str, args: tuple) -> None:
    """The hook for `sys.addaudithook`."""
    if event in _HANDLERS and log_path:
        _HANDLERS[event](*args)


if __name__ == "sitecustomize":
    log_path = os.environ.get(LOG_VARIABLE)
    sys.addaudithook(audit)
