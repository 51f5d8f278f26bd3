"""Reduces the daemon's memory use: tunes the C library's heap, and limits what aiohttp loads."""

import asyncio
import ctypes
import gc
import importlib
import linecache
import mimetypes
import os
import time

_LIBC = ctypes.CDLL(None)
#: musl lacks these calls, and returns free memory by itself.
_IS_GLIBC = hasattr(_LIBC, "gnu_get_libc_version")
#: Parameters of `mallopt`.
_M_TRIM_THRESHOLD = -1
_M_MMAP_THRESHOLD = -3
_M_ARENA_MAX = -8
#: Larger than the buffers of streams, which should be reused without a system call.
_LARGE_BLOCK_BYTES = 2 << 20
_TRIM_INTERVAL_S = 3.0
#: A daemon that uses more than this share of a core is busy, and will need its free memory again.
_IDLE_CPU_SHARE = 0.1
_AIOHTTP_ENVIRONMENT = {
    # aiohttp's two default contexts would each parse the host's CA bundle.  A request to a public
    # server passes `net.contexts.public_context()` instead.
    "SSL_CERT_FILE": os.devnull,
    # frozenlist's extension module would load the C++ library, for a few lists of callbacks.
    "FROZENLIST_NO_EXTENSIONS": "1",
}


def tune_allocator() -> None:
    """Share one heap between the threads, and keep large blocks out of it.

    Call this before any thread starts.  By default each thread keeps up to twice the largest block
    that the process has ever freed.
    """
    if _IS_GLIBC:
        _LIBC.mallopt(_M_ARENA_MAX, 1)
        _LIBC.mallopt(_M_MMAP_THRESHOLD, _LARGE_BLOCK_BYTES)
        _LIBC.mallopt(_M_TRIM_THRESHOLD, 2 * _LARGE_BLOCK_BYTES)


async def trim_heap_when_idle() -> None:
    """Return the heap's free pages to the kernel, until cancelled."""
    while _IS_GLIBC:
        before = time.process_time()
        await asyncio.sleep(_TRIM_INTERVAL_S)
        if time.process_time() - before < _IDLE_CPU_SHARE * _TRIM_INTERVAL_S:
            _LIBC.malloc_trim(ctypes.c_size_t(0))


def compact_loaded_code() -> None:
    """Free the cached source lines and the garbage that imports have left.

    Call this only at the start, because the garbage collector ignores all surviving objects from
    then on.
    """
    linecache.clearcache()
    gc.collect()
    gc.freeze()


def import_lean_aiohttp() -> None:
    """Import aiohttp without what the daemon does not use.  The environment is restored."""
    mimetypes.knownfiles.clear()  # The daemon serves no files, so it needs no table of media types.
    before = {name: os.environ[name] for name in _AIOHTTP_ENVIRONMENT if name in os.environ}
    os.environ.update(_AIOHTTP_ENVIRONMENT)
    try:
        importlib.import_module("aiohttp")
    finally:
        for name in _AIOHTTP_ENVIRONMENT:
            del os.environ[name]
        os.environ.update(before)
