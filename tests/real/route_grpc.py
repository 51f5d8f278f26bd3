"""A gRPC server for the tests of routes; with the arguments `CA ADDRESS HOST`, its client.

Messages are plain bytes, so it needs no generated code.
"""

import contextlib
import json
import signal
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

_CALL_S = 60
echoed = threading.Event()


def echo(request: bytes, context: grpc.ServicerContext) -> bytes:
    echoed.set()
    context.set_trailing_metadata([("client", dict(context.invocation_metadata())["x-real-ip"])])
    return request


def count(_: bytes, __: grpc.ServicerContext) -> Iterator[bytes]:
    """Goes on only after an echo, so a proxy that holds back the stream makes the call time out."""
    echoed.clear()
    yield b"one"
    echoed.wait()
    yield b"two"


def fail(request: bytes, context: grpc.ServicerContext) -> Iterator[bytes]:
    """Without a message before it, the status is in the answer's only header frame."""
    yield from request.split()
    context.set_trailing_metadata([("cart", "7")])
    context.abort(grpc.StatusCode.NOT_FOUND, "no such cart")


def serve() -> None:
    methods = {
        "Echo": grpc.unary_unary_rpc_method_handler(echo),
        "Count": grpc.unary_stream_rpc_method_handler(count),
        "Fail": grpc.unary_stream_rpc_method_handler(fail),
    }
    handlers = [grpc.method_handlers_generic_handler("Shop", methods)]
    server = grpc.server(ThreadPoolExecutor(4), handlers)
    server.add_insecure_port("0.0.0.0:8000")
    server.start()
    signal.signal(signal.SIGTERM, lambda *_: server.stop(None))
    Path("/ready").touch()
    server.wait_for_termination()


def ending(call: grpc.Call) -> list[object]:
    return [call.code().name, call.details() or "", dict(call.trailing_metadata())]


def ask(ca: str, address: str, host: str) -> dict[str, list[object]]:
    """The messages, the status and the trailers of each call."""
    options = [("grpc.ssl_target_name_override", host), ("grpc.enable_http_proxy", 0)]
    trust = grpc.ssl_channel_credentials(Path(ca).read_bytes())
    with grpc.secure_channel(f"{address}:443", trust, options) as channel:

        def unary() -> list[object]:
            answer, call = channel.unary_unary("/Shop/Echo").with_call(b"hello", _CALL_S)
            return [answer.decode(), *ending(call)]

        def stream(method: str, request: bytes) -> list[object]:
            call = channel.unary_stream(f"/Shop/{method}")(request, _CALL_S)
            messages = []
            with contextlib.suppress(grpc.RpcError):  # `ending` tells it
                for message in call:
                    messages.append(message.decode())
                    unary()
            return [*messages, *ending(call)]

        return {
            "unary": unary(),
            "stream": stream("Count", b""),
            "refused": stream("Fail", b""),
            "broken off": stream("Fail", b"one"),
        }


if __name__ == "__main__":
    if len(sys.argv) == 4:
        print(json.dumps(ask(*sys.argv[1:])))
    else:
        serve()
