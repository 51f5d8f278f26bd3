"""The autoscaler in a closed loop with the control passes."""

import itertools
import re
from collections import Counter
from datetime import datetime
from random import Random

import msgspec
import pytest

from swarmd.api.writes import service as decide_service
from swarmd.autoscale.demand import Demand, measured, queried
from swarmd.autoscale.scaler import Scaler, current_scaling, rescaled, woken
from swarmd.errors import InvalidArgumentError
from swarmd.model.scheduling.autoscale import read_policy
from swarmd.model.service import Scaling
from swarmd.model.spec import (
    SECOND,
    EndpointSpec,
    NetworkAttachmentConfig,
    PortConfig,
    ResourceRequirements,
)
from swarmd.model.usage import Current, Load
from swarmd.model.validation.validate import check_service, normalised
from tests.unit.autoscale.helpers.scaler import RECORDED
from tests.unit.dispatcher.cluster import GIB, Cluster, spec

STEP_S = 5
PUBLISHED = EndpointSpec(ports=(PortConfig(protocol="tcp", target_port=80, published_port=80),))


def auto(replicas=1, endpoint=None, **settings):
    settings = {"autoscale": "cpu=1", "max": 20, **settings}
    labels = {f"swarmd.{key.replace('_', '-')}": str(value) for key, value in settings.items()}
    return spec(replicas, labels=labels, endpoint_spec=endpoint)


class Scaled(Cluster):
    def __init__(self, wanted):
        super().__init__()
        self.id = self.ask(wanted).id
        self.scaler = Scaler()
        self.settle()

    @property
    def service(self):
        return self.tables.service(self.id)

    def load(
        self, cores, seconds=STEP_S, *, memory=0, connections=0, packets=0, silent=(), more=()
    ):
        """Divide a load among the tasks for some time; how many run afterwards."""
        for _ in range(seconds // STEP_S):
            counts = Counter(self.nodes_of())
            each = cores / max(1, counts.total())
            loads = {
                i: Load(
                    tasks=counts[i],
                    cores=each * counts[i],
                    memory_bytes=memory * counts[i] // max(1, counts.total()),
                    connections=connections / 3,
                    packets=packets,
                )
                for i in self.tables.nodes()
                if i not in silent
            }
            usage = {i: Current(services={self.id: load}) for i, load in loads.items()}
            view = self.tables
            service = self.service
            policy = read_policy(view.spec(service))
            demands = [*measured(view, service, policy, usage), *more]
            decided = self.scaler.decide(policy, current_scaling(view, service), demands, self.now)
            if decided != service.scaling:
                self.commit(*rescaled(view, service, decided))
            self.pass_time(STEP_S)
        return len(self.running())


def test_growth_is_rate_limited_and_shrinking_waits_for_the_window():
    cluster = Scaled(auto())
    assert [cluster.load(50, 15) for _ in range(4)] == [5, 10, 20, 20]
    assert cluster.load(2.5, 290) == 20
    assert cluster.load(2.5, 15) == 3
    assert cluster.service.spec_version == 1


@pytest.mark.parametrize(("cores", "replicas"), [(7.9, 8), (9, 10), (11, 10), (11.1, 12)])
def test_load_within_the_tolerance_changes_nothing(cores, replicas):
    assert Scaled(auto(10)).load(cores, 400) == replicas


@pytest.mark.parametrize(("tolerance", "replicas"), [("0%", 13), ("30%", 10)])
def test_the_tolerance_can_be_set(tolerance, replicas):
    assert Scaled(auto(10, scale_tolerance=tolerance)).load(12.5, 20) == replicas


def test_memory_adds_and_removes_tasks():
    cluster = Scaled(auto(autoscale="memory=1G", scale_down_window="10s"))
    assert [cluster.load(9, 20, memory=n * GIB) for n in (4, 2)] == [4, 2]


@pytest.mark.parametrize(("parts", "share"), [(["Limits"], 2), (["Limits", "Reservations"], 1)])
def test_a_percentage_refers_to_the_reservation_or_else_to_the_limit(parts, share):
    sizes = {"Reservations": 2, "Limits": 4}
    given = {p: {"NanoCPUs": sizes[p] * 10**9, "MemoryBytes": sizes[p] * GIB} for p in parts}
    wanted = spec(
        labels=auto(autoscale="cpu=50%,memory=50%").labels,
        resources=msgspec.convert(given, ResourceRequirements),
    )
    assert read_policy(wanted).targets == {"cpu": share, "memory": share * GIB}


def test_the_scale_up_window_ignores_short_peaks():
    cluster = Scaled(auto(scale_up_window="1m"))
    assert [cluster.load(4, 50), cluster.load(1), cluster.load(4, 50)] == [1, 1, 1]
    assert cluster.load(4, 20) == 4


def test_the_metric_that_needs_most_tasks_decides():
    cluster = Scaled(auto(1, PUBLISHED, autoscale="cpu=1, connections=10"))
    assert cluster.load(2, connections=36, more=[queried(3)]) == 4
    assert "36.0 connections" in cluster.service.scaling.why


@pytest.mark.parametrize("fault", [{"silent": ["n2"]}, {"more": [Demand(problem="host-n2")]}])
def test_a_missing_metric_is_reported_and_prevents_only_shrinking(fault):
    cluster = Scaled(auto(6))
    assert cluster.load(0, 600, **fault) == 6
    assert "host-n2" in cluster.service.scaling.problem
    assert cluster.load(12, **fault) > 6
    assert cluster.load(0, 310) == 1
    assert cluster.service.scaling.problem == ""


def test_a_service_stops_without_traffic_and_stays_up_for_a_window_once_woken():
    cluster = Scaled(auto(1, PUBLISHED, min=0))
    assert cluster.load(0.01, 400, connections=0.2) == 1
    assert woken(cluster.tables, cluster.id) == []
    assert cluster.load(0.01, 400) == 0
    cluster.commit(*woken(cluster.tables, cluster.id))
    cluster.settle()
    assert [cluster.load(0.01, 290), cluster.load(0.01, 20)] == [1, 0]


def test_traffic_on_open_connections_keeps_one_task_and_wakes_none():
    cluster = Scaled(auto(3, PUBLISHED, min=0))
    assert [cluster.load(0, 400, packets=n) for n in (1, 0, 1)] == [1, 0, 0]


def test_updates_and_rollbacks_keep_the_decision_and_new_limits_apply_at_once():
    cluster = Scaled(auto())
    cluster.load(4)
    seen = cluster.service
    cluster.ask(auto(9))
    assert rescaled(cluster.tables, seen, Scaling(replicas=7)) == []
    assert cluster.tables.spec(cluster.service).replicas == 1
    roll_back = decide_service.roll_back("web", cluster.tables.index)
    cluster.commit(*roll_back(cluster.tables, cluster.now))
    cluster.settle()
    assert len(cluster.running()) == 4
    cluster.ask(auto(max=3))
    assert len(cluster.running()) == 3
    assert cluster.ask(spec(2)).scaling is None
    assert len(cluster.running()) == 2


def test_a_timetable_scales_without_a_window():
    cluster = Scaled(auto(autoscale="", min=0, timetable="18 * * * *=8; 20 * * * *=0"))
    assert [cluster.load(0, seconds) for seconds in (75, 10, 110, 10)] == [0, 8, 8, 0]


@pytest.mark.parametrize(("metric", "grown"), [("", 8), ("cpu=1", 12)])
def test_a_leader_that_lacks_the_timetable_s_zone_keeps_the_decision_and_says_so(metric, grown):
    settings = {"autoscale": metric, "timetable": "0 0 * * *=8"}
    cluster = Scaled(auto(**settings))
    assert cluster.load(0) == 8
    cluster.ask(auto(**settings, time_zone="Mars/Olympus"))
    assert len(cluster.running()) == 8
    assert cluster.load(0, 400) == 8
    assert "does not know the time zone 'Mars/Olympus'" in cluster.service.scaling.problem
    assert cluster.load(12) == grown


@pytest.mark.parametrize(
    ("moment", "replicas"),
    [
        ("2026-03-29T01:59+01:00", 1),
        ("2026-03-29T03:00+02:00", 5),
        ("2026-10-25T02:29+02:00", 1),
        ("2026-10-25T02:30+02:00", 5),
        ("2026-10-25T02:10+01:00", 5),
    ],
)
def test_a_timetable_across_daylight_saving_time(moment, replicas):
    policy = read_policy(auto(timetable="30 2 * * *=5; 0 9 * * *=1", time_zone="Europe/Berlin"))
    assert policy.scheduled(int(datetime.fromisoformat(moment).timestamp()) * SECOND) == replicas


def check_stability(loads):
    """Within the limits, no shrinking soon after growth, and at rest under a constant load."""
    cluster = Scaled(auto(min=2, max=15, scale_down_window="1m"))
    counts = [cluster.load(load) for load in loads]
    assert 2 <= min(counts) < max(counts) <= 15
    for step, (before, after) in enumerate(itertools.pairwise(counts), start=1):
        if after > before:
            assert min(counts[step : step + 60 // STEP_S]) == after
    settled = cluster.load(loads[-1], 70)
    assert {cluster.load(loads[-1]) for _ in range(30)} == {settled}


def test_recorded_load_causes_no_oscillation():
    check_stability([int(percent) / 15 for percent in RECORDED.split()])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_random_load_causes_no_oscillation(seed):
    chance = Random(seed)
    levels = [(chance.uniform(0, 20), chance.randint(1, 30)) for _ in range(15)]
    check_stability([level * chance.uniform(0.7, 1.3) for level, n in levels for _ in range(n)])


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"min": 5, "max": 2}, "swarmd.max=2 is less than swarmd.min=5: raise --max"),
        ({"max": ""}, "add --max"),
        ({"max": 999999999}, "more than a service may have"),
        ({"min": -1}, "swarmd.min: write a number"),
        ({"min": 0}, "nothing would start the service again"),
        ({"replicas": None}, "use --mode replicated"),
        ({"autoscale": "cpu=60%"}, "add --reserve-cpu"),
        ({"autoscale": "cpu=0"}, "a target above 0"),
        ({"autoscale": "cpu=nan"}, "write a number"),
        ({"autoscale": "cpu=250m"}, "cores, as in cpu=0.25"),
        ({"autoscale": "memory=much"}, "label swarmd.autoscale"),
        ({"autoscale": "cpu=1,cpu=2"}, "two targets"),
        ({"autoscale": "disk=1"}, "'disk' is not a metric"),
        ({"autoscale": "connections=5"}, "add --publish"),
        ({"autoscale": "prometheus=up"}, "--prometheus http"),
        ({"autoscale": "prometheus=up", "prometheus": "http://127.0.0.1/a?"}, "or parameters"),
        ({"autoscale": "prometheus=up", "prometheus": "http://127.0.0.1/a#"}, "or parameters"),
        ({"autoscale": "prometheus=up", "prometheus": "http://a:b@127.0.0.1"}, "credentials"),
        ({"timetable": "0 8 * * *"}, "write a cron time and replicas"),
        ({"timetable": "0 8 * * *=21"}, "the timetable's 21 replicas"),
        ({"timetable": "0 8 * * *=2", "time_zone": "Mars/Olympus"}, "is not known"),
        ({"scale_down_window": "-1s"}, "0s or more"),
        ({"scale_tolerance": "100%"}, "below 100%"),
    ],
)
def test_invalid_settings_are_refused_with_a_remedy(settings, message):
    with pytest.raises(InvalidArgumentError, match=re.escape(message)):
        check_service(normalised(auto(**settings)))


def test_waking_by_name_needs_a_virtual_address():
    wanted = spec(labels=auto(min=0).labels, networks=(NetworkAttachmentConfig(target="host"),))
    with pytest.raises(InvalidArgumentError, match="nothing would start"):
        read_policy(wanted)


@pytest.mark.parametrize("claimed", [Load(cores=1000), Load(tasks=1000)])
def test_a_node_without_a_task_of_the_service_does_not_affect_its_growth(claimed):
    cluster = Scaled(auto())
    view = cluster.tables
    service = cluster.service
    (host,) = cluster.nodes_of()
    loads = {**dict.fromkeys(view.nodes(), claimed), host: Load(tasks=1, cores=3)}
    usage = {i: Current(services={service.id: load}) for i, load in loads.items()}
    (demand,) = measured(view, service, read_policy(view.spec(service)), usage)
    assert demand.low == 3
