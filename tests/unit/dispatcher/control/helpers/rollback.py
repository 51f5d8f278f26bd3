"""The helpers of `test_rollback` that other tests use too."""

from swarmd.model.service import Service, UpdateStatus
from tests.unit.dispatcher.cluster import Cluster


def service(cluster: Cluster) -> Service:
    return cluster.tables.service("svc-web")


def status(cluster: Cluster) -> UpdateStatus:
    return service(cluster).update_status
