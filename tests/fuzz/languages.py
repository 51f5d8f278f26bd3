"""The small languages in labels and flags, and the files of other orchestrators."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

import msgspec
import yaml

from swarmd.errors import SwarmError
from swarmd.importing.output import stack_file
from swarmd.importing.sources import import_files
from swarmd.importing.stack import Stack
from swarmd.lib import golang
from swarmd.lib.gotemplate import template
from swarmd.lib.gotemplate.errors import TemplateError
from swarmd.model import settings
from swarmd.model.containers import container_options
from swarmd.model.scheduling import constraints
from swarmd.model.scheduling.autoscale import read_policy
from swarmd.model.scheduling.dependencies import parse_dependencies
from swarmd.model.scheduling.schedule import read_schedule
from swarmd.wire.service import decode_spec
from tests.fuzz.damage import damaged, json, text
from tests.fuzz.decoder import Decoder

_IMPORTS = Path(__file__).parents[1] / "unit" / "importing"
_MANIFESTS = (_IMPORTS / "shop.yml").read_bytes()
_TAGGED = b"kind: Pod\na: [!!int 1, !!bool yes, !!float 1.5, !!binary YQ==, 0x1f, &a {b: 1}, *a]\n"
_ALIASES = b"- &a0 []\n" + b"".join(b"- &a%d [*a%d, *a%d]\n" % (n + 1, n, n) for n in range(40))
_NOW = 1_800_000_000 * 10**9

_AUTOSCALED = {
    settings.AUTOSCALE: "cpu=0.5,memory=200M,prometheus=sum(up)",
    settings.PROMETHEUS: "http://[::1]:9090/a",
    settings.TIMETABLE: "0 8 * * 1-5=3;@daily=1",
    settings.TIME_ZONE: "Europe/Berlin",
    settings.MIN: "1",
    settings.MAX: "9",
    settings.SCALE_DOWN_WINDOW: "1m",
    settings.SCALE_TOLERANCE: "5%",
}
_SPEC = decode_spec(b'{"Name":"a","Mode":{"Replicated":{"Replicas":1}}}', (1, 51))


def _language(
    name: str, read: Callable[[str], object], *samples: str, error: type[Exception] = SwarmError
) -> Decoder:
    # `str.isdigit` and `\d` accept the two added digits, and `int` only the second.
    alphabet = "".join(sorted({*"".join(samples), *"²٣"}))
    return Decoder(
        name=name,
        read=lambda data: read(data.decode("utf-8", "replace")),
        inputs=text([one.encode() for one in samples], alphabet),
        raises=(error,),
    )


def _autoscaling(label: str, value: str) -> None:
    if policy := read_policy(msgspec.structs.replace(_SPEC, labels=_AUTOSCALED | {label: value})):
        policy.scheduled(_NOW)


def _label(check: Callable[[dict[str, str]], object], label: str, *samples: str) -> Decoder:
    return _language(label, lambda value: check({label: value}), *samples)


def _option(label: str, *samples: str) -> Decoder:
    read = partial(container_options.with_label, container_options.NO_OPTIONS, label)
    return _language(label, read, *samples)


def _import(data: bytes) -> None:
    stack = Stack("stack.files", has_network_checks=True)
    import_files(stack, [("input", data.decode("utf-8", "replace"))])
    stack_file(stack)


DECODERS = (
    _language("duration", golang.nanoseconds, "-1h2.5m3µs", error=ValueError),
    _language("size", golang.size_bytes, "1.5GiB", "1_0e+2 k", error=ValueError),
    _language("CPUs", golang.nano_cpus, "0.5", "1/2", "5e-1", error=ValueError),
    _language("command line", golang.split_command, 'a \'b c\' "d\\"" #e\n', error=ValueError),
    _language(
        "template",
        lambda one: template.parse(one).render({"A": [1, "b"]}),
        '{{range $i, $a := .A}}{{if lt $i 1}}{{printf "%d %q" $a `c`}}{{end}}{{end -}}',
        "{{index .A 0x1 | len}}{{'a'}}{{1e3}}",
        error=TemplateError,
    ),
    _language("cron", lambda one: read_schedule(one, "").last_due(_NOW), "*/5 1-3,7 * jan mon"),
    _language(
        "constraint",
        constraints.parse,
        "node.labels.a IN (b, c) || node.labels.d >= 1.5",
        r"node.hostname =~ ^(a|b)[0-9]{1,3}\.c$",
        "node.labels.zone MAX_PER 2",
    ),
    *(_language(label, partial(_autoscaling, label), one) for label, one in _AUTOSCALED.items()),
    _label(constraints.parse_preferences, settings.PREFER, "-5:node.labels.a==b;node.labels.c>1"),
    _label(parse_dependencies, settings.DEPENDS_ON, "db:healthy,cache"),
    _label(settings.check_settings, settings.MIN_RUNNING, "2", "50%"),
    _label(settings.check_settings, settings.REBALANCE, "2"),
    _label(settings.check_swarm_settings, settings.MANAGERS, "3"),
    _label(settings.check_node_settings, settings.TAINTS, "gpu,slow"),
    _option(container_options.DEVICES, "/dev/a:/dev/b:rw,nvidia.com/gpu=all"),
    _option(container_options.GPUS, "2", "device=0,1"),
    _option(container_options.VOLUMES_FROM, "a:ro,b"),
    Decoder(
        name="imported YAML",
        read=_import,
        inputs=damaged([_TAGGED, _ALIASES, b"!!bool x", rb'"\UFFFFFFFF"']),
    ),
    Decoder(
        name="Kubernetes manifests",
        read=_import,
        inputs=json([msgspec.json.encode(list(yaml.safe_load_all(_MANIFESTS)))]),
        each_bytes=20_000,  # as for a Compose file, since the result is loaded as one
    ),
    Decoder(
        name="Marathon group",
        read=_import,
        inputs=json([(_IMPORTS / "group.json").read_bytes()]),
        each_bytes=20_000,
    ),
)
