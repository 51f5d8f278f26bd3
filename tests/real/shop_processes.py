"""Finds the processes on a shop's hosts, to end or freeze them."""

import signal
from contextlib import ExitStack, suppress

import psutil

from tests.real.shop import Shop


def find_processes(shop: Shop, place: int, name: str) -> list[psutil.Process]:
    init = shop.swarm.lab.init_pid(shop.swarm.host(place))
    assert init is not None
    found = []
    for process in psutil.Process(init).children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            if process.name() == name:
                found.append(process)
    assert found, f"no {name} runs on host {place}"
    return found


def send_signal(process: psutil.Process, number: signal.Signals) -> None:
    with suppress(psutil.NoSuchProcess):
        process.send_signal(number)


def freeze(process: psutil.Process, repairs: ExitStack) -> None:
    send_signal(process, signal.SIGSTOP)
    repairs.callback(send_signal, process, signal.SIGCONT)
