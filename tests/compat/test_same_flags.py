"""Every command and flag of the docker CLI that is about the swarm, before both daemons.

A story is a row of commands; the unmodified CLI must print and exit the same at each.  No service has
two variables: the CLI shuffles them.  What only shows something is asked by `swarmd` too.
`test_no_flag_is_left_out` reads the CLI's own help, so a newer CLI names what is missing here.
"""

import re
import subprocess
from collections.abc import Iterator, Sequence

import pytest

from tests.compat.helpers.same_daemon import LISTS, WRITES
from tests.compat.helpers.same_swarms import OUTSIDE
from tests.compat.twins import Ran, Twin, Twins
from tests.real.single_engine import DOCKER

pytestmark = pytest.mark.real

_NOUNS = ("swarm", "node", "service", "stack", "secret", "config", "network")
_SLEEP = """busybox sh -c 'echo hello; trap "exit 0" TERM; sleep 100000 & wait'"""
_STACK = """\
services:
  web:
    image: busybox
    command: sleep 100000
    stop_grace_period: 0s
    secrets: [hush]
    deploy: {labels: {a: $FROM_CLIENT}}
secrets: {hush: {file: ./file}}
"""
#: Flag → why it is not compared.
_APART = {
    "service create --credential-spec": "Windows only; swarmd refuses it",
    "service update --credential-spec": "Windows only; swarmd refuses it",
    "service logs --follow": "has no end; see tests/real",
    "secret create --driver": "swarmd has no plugins for secrets, and says so",
}
#: Command of a story → why `swarmd` answers it otherwise than `docker`.
_OURS_APART = {
    "service update -d --health-start-interval 3s f1": "docker forgets the flag",
    "service update -d --max-concurrent 2 web": "docker forgets the flag",
    "stack deploy -c stack.yml 'a b'": "refused before anything is created",
    "network create --config-from n-3 n-4": "the default driver is overlay",
    "swarm update": "prints the help",
}

_SHOWN = [
    "service ls --filter mode=replicated-job", "service ls --format '{{.Name}} {{.Replicas}} {{.Mode}}'",
    "service ps --no-trunc --no-resolve web --format '{{.Name}} {{.Image}} {{.DesiredState}}'",
    "service ps gone --quiet --filter name=nope", "service inspect --pretty job", "service inspect --pretty gjob",
    "service inspect web job quiet", "service inspect --pretty web",
    "service logs --raw quiet", "service logs gone", "service logs --raw --no-trunc --tail 1 web",
    "service logs --details --raw told", "service logs --details --no-resolve told",
    "service logs --no-task-ids --timestamps told", "service logs --since 1h --raw told",
    "service logs --since 2999-01-01 told", "service logs --tail foo told",
    "stack ls --format json", "stack ps shop --format '{{.Name}} {{.DesiredState}} {{.Error}}'",
    "stack ps shop --filter name=shop_web --no-trunc --no-resolve --quiet", "stack services shop",
    "stack services shop --quiet --filter name=shop_web", "stack services shop --format '{{.Name}}'",
    "stack config --compose-file stack.yml", "stack config --skip-interpolation -c stack.yml",
    "node ls --format '{{.TLSStatus}}' --filter role=manager", "node ls --quiet", "node inspect --pretty self",
    "node inspect --format '{{json .Description.Resources}} {{json .Description.Engine}}' self",
    "node ps --quiet --no-resolve --no-trunc HOST nope",
    "node ps --filter desired-state=running --format '{{.Image}}' self",
    "secret ls --quiet --filter name=used --format '{{.Labels}}'", "secret inspect --pretty used",
    "secret inspect --format '{{json .Spec}}' used", "config ls --quiet --filter name=used",
    "config ls --format '{{.Name}}'", "config inspect --pretty used", "config inspect --format '{{.Spec.Name}}' used",
    "network ls --no-trunc --quiet --filter name=back --format '{{.Name}}'",
    "network inspect --verbose --format '{{.Name}} {{.Scope}}' back", "network prune --force --filter label=zz",
    "swarm join-token --quiet worker",
]  # fmt: skip

_STORIES: dict[str, Sequence[str]] = {
    "what a container is": (
        ("service create -d --no-resolve-image --name f1 --replicas 0 --cap-add NET_ADMIN --cap-drop ALL "
        "--config used --constraint node.role==manager --container-label a=b --dns 127.0.0.9 "
        "--dns-option ndots:1 --dns-search a.b --endpoint-mode vip --entrypoint 'sh -c' --env-file env "
        "--generic-resource gpu=1 --group 5 --health-cmd true --health-interval 5s --health-retries 3 "
        "--health-start-interval 2s --health-start-period 1s --health-timeout 3s --host a:127.0.0.1 --hostname h "
        "--host outside:host-gateway --init --isolation default busybox"),
        "service inspect f1", "service inspect --pretty f1",
        ("service update -d --no-resolve-image --args 'x y' --cap-add SYS_TIME --cap-drop NET_ADMIN --config-rm used "
        "--constraint-add node.id!=x --constraint-rm node.role==manager --container-label-add c=d "
        "--container-label-rm a --dns-add 127.0.0.8 --dns-rm 127.0.0.9 --dns-option-add a --dns-option-rm ndots:1 "
        "--dns-search-add c --dns-search-rm a.b --endpoint-mode dnsrr --entrypoint sh --env-rm FROM_CLIENT "
        "--force --generic-resource-add fpga=1 --generic-resource-rm gpu --group-add 6 --group-rm 5 --health-cmd x "
        "--health-interval 6s --health-retries 4 --health-start-period 4s "
        "--health-timeout 5s --host-add b:127.0.0.1 --host-rm a:127.0.0.1 --hostname i --init=false "
        "--isolation default f1"),
        "service inspect f1", "service update -d --health-start-interval 3s f1",
        "service update -d --no-healthcheck --no-resolve-image f1", "service rm f1 nope",
    ),
    "what a service takes and gives": (
        ("service create -d --no-resolve-image --name f2 --replicas 0 --env A=1 --label a=b --limit-cpu 1 --limit-memory 64m "
        "--limit-pids 5 --log-driver json-file --log-opt max-size=1m --mount type=volume,src=v,dst=/v --network back "
        "--oom-score-adj 5 --placement-pref spread=node.labels.x --publish 9001:90 --read-only "
        "--replicas-max-per-node 2 --reserve-cpu .1 --reserve-memory 8m --restart-condition any --restart-delay 1s "
        "--restart-max-attempts 3 --restart-window 5s --stop-grace-period 3s --stop-signal TERM "
        "--sysctl net.ipv4.ip_forward=1 --tty --ulimit nofile=1:2 --user 1:2 --workdir /x busybox"),
        "service inspect f2", "service inspect --pretty f2",
        ("service update -d --no-resolve-image --env-add A=2 --label-add c=d --label-rm a --limit-cpu 2 --limit-memory 65m "
        "--limit-pids 6 --log-driver none --log-opt a=b --mount-add type=tmpfs,dst=/t --mount-rm /v --network-rm back "
        "--oom-score-adj 6 --placement-pref-add spread=node.labels.y --placement-pref-rm spread=node.labels.x "
        "--publish-add 9002:91 --publish-rm 90 --read-only=false --replicas-max-per-node 3 --reserve-cpu .2 "
        "--reserve-memory 9m --restart-condition none --restart-delay 2s --restart-max-attempts 4 "
        "--restart-window 6s --stop-grace-period 4s --stop-signal INT --sysctl-add a=1 "
        "--sysctl-rm net.ipv4.ip_forward --tty=false --ulimit-add core=5 --ulimit-rm nofile --user 3 --workdir /y f2"),
        "service inspect f2", "service update -d --network-add back f2",
        "service update -d --rollback f2", "service update --rollback --image x f2", "service rm f2",
    ),
    "how a service changes": (
        ("service create -d --no-resolve-image --name f3 --replicas 0 --rollback-delay 1s "
        "--rollback-failure-action continue --rollback-max-failure-ratio .5 --rollback-monitor 3s "
        "--rollback-order start-first --rollback-parallelism 3 --update-delay 1s --update-failure-action rollback "
        "--update-max-failure-ratio .5 --update-monitor 3s --update-order start-first --update-parallelism 3 "
        "--secret source=used,target=x,mode=0400 --no-healthcheck --with-registry-auth --quiet busybox"),
        "service inspect f3", "service inspect --pretty f3",
        ("service update -d --no-resolve-image --rollback-delay 2s --rollback-failure-action pause "
        "--rollback-max-failure-ratio .4 --rollback-monitor 4s --rollback-order stop-first --rollback-parallelism 4 "
        "--update-delay 2s --update-failure-action pause --update-max-failure-ratio .4 --update-monitor 4s "
        "--update-order stop-first --update-parallelism 4 --secret-rm used --secret-add used --config-add used "
        "--with-registry-auth --image busybox:latest --quiet f3"),
        "service inspect f3", "service rollback --detach f3", "service inspect f3",
        "service update --detach --replicas 0 f3", "service rollback --quiet f3", "service rm f3",
    ),
    "jobs": (
        "service create -d --no-resolve-image --name x --mode replicated --max-concurrent 3 busybox",
        "service create -d --no-resolve-image --name x --mode global-job --replicas 3 busybox",
        "service create -d --no-resolve-image --name x --mode replicated-job --restart-condition any busybox",
        "service create -d --no-resolve-image --name x --mode replicated-job --update-delay 3s busybox",
        "service create -d --no-resolve-image --name x --mode global-job --endpoint-mode dnsrr busybox",
        "service create -d --no-resolve-image --name x --mode global-job --max-concurrent 2 busybox",
        "service update -d --max-concurrent 2 --replicas 4 --no-resolve-image job", "service rollback -d job",
        "service update -d --max-concurrent 2 web", "service update -d --replicas 2 gjob",
        "service update -d --update-delay 2s job", "service scale --detach job=2 gjob=2 nope=1",
    ),
    "stacks": (
        "stack deploy --compose-file stack.yml --prune --quiet --with-registry-auth --resolve-image never --detach shop",
        "stack deploy -c stack.yml --resolve-image foo shop", "stack deploy -c nope.yml shop",
        "stack deploy -c stack.yml 'a b'", "stack rm --detach nope", "stack config -c nope.yml", "stack config",
    ),
    "nodes": (
        "node update --availability active --label-add x=y --role manager HOST",
        "node inspect --format '{{json .Spec}}' HOST", "node update --label-rm x HOST", "node update HOST",
        "node promote HOST", "node demote HOST", "node rm --force HOST", "node inspect self nope",
    ),
    "secrets and configs": (
        "secret create --template-driver golang --label a=b s1 file", "secret inspect --pretty s1", "secret rm s1 used",
        "config create --template-driver golang --label a=b c1 file", "config inspect --pretty c1", "config rm c1 used",
        "secret create s1", "config create used file",
    ),
    "networks": (
        ("network create --driver overlay --attachable --internal --label a=b --opt x=y --scope swarm "
        "--subnet 10.91.0.0/24 --gateway 10.91.0.9 --ip-range 10.91.0.128/25 --ipam-driver default "
        "--ipam-opt k=v n-1"),
        "network inspect --format '{{json .IPAM}} {{json .Labels}} {{.Attachable}} {{.Internal}} {{.ConfigOnly}}' n-1",
        "network create -d overlay --ipv6 --subnet fd00:91::/64 --subnet 10.92.0.0/24 --aux-address a=10.92.0.5 n-7",
        "network inspect --format '{{.EnableIPv6}}' n-7", "network rm n-7",
        "network create -d overlay --ingress n-2", "network create -d overlay --ipv4=false n-2",
        "network create --config-only n-3", "network create --config-from n-3 n-4", "network create --config-from n-5 n-6",
        ("network connect --alias a --driver-opt x=y --gw-priority 1 --ip 10.91.0.7 --ip6 ::1 --link a:b "
        "--link-local-ip 169.254.1.1 n-4 nope"),
        "network disconnect --force n-4 nope", "network rm --force n-4 n-3 n-1 nope", "network rm back",
    ),
    "the swarm": (
        "swarm ca --rotate --ca-cert nope", "swarm ca --cert-expiry 1h", "swarm ca --external-ca foo --rotate",
        "swarm ca --detach --quiet --rotate --ca-cert file", "swarm ca --rotate --ca-key file",
        "swarm join-token --rotate --quiet worker", "swarm unlock-key --quiet", "swarm unlock-key --rotate",
        "swarm unlock", "swarm update", "swarm update --external-ca foo", "swarm update --autolock=false",
        ("swarm update --max-snapshots 3 --snapshot-interval 5000 --task-history-limit 3 --cert-expiry 100h "
        "--dispatcher-heartbeat 6s"),
        "info -f '{{json .Swarm.Cluster.Spec}} {{json .Swarm.Cluster.DefaultAddrPool}}'",
        "swarm update --cert-expiry 30m", "swarm update --task-history-limit -1", "swarm update --dispatcher-heartbeat 0s",
        ("swarm update --task-history-limit 5 --max-snapshots 0 --snapshot-interval 10000 --cert-expiry 2160h "
        "--dispatcher-heartbeat 5s"),
        "swarm join --token foo",
    ),
}  # fmt: skip


@pytest.fixture(scope="module")
def stocked(twins: Twins) -> Iterator[Twins]:
    """Both with a service of each kind, a stack, and what services use."""
    twins.write("file", "data\n")
    twins.write("env", "# a comment\nFROM_CLIENT\n")
    twins.write("stack.yml", _STACK)
    for noun in ("secret", "config"):
        twins.both(f"{noun} create -l a=b used file")
    twins.both("network create -d overlay --label a=b back")
    create = "service create -d --no-resolve-image --name"
    twins.both(f"{create} web --replicas 2 --network back --secret used --config used {_SLEEP}")
    twins.both(f"{create} quiet --log-driver none {_SLEEP}")
    twins.both(f"{create} gone --restart-condition none busybox echo bye")
    details = (
        "--log-driver json-file --log-opt labels=x --log-opt env=E --container-label x=y -e E=1"
    )
    twins.both(f"{create} told {details} {_SLEEP}")
    twins.both(f"{create} job --mode replicated-job --replicas 3 --max-concurrent 1 busybox true")
    twins.both(f"{create} gjob --mode global-job busybox true")
    twins.both("stack deploy -d --resolve-image never -c stack.yml shop")
    twins.each(_settle)
    yield twins
    twins.both("stack rm shop")
    twins.both("service rm web quiet gone told job gjob")
    for twin in twins:
        twin.settle(lambda t=twin: not t.ok("ps -q").strip())  # type: ignore[misc]  # mypy knows no defaults of lambdas
    twins.both("secret rm used")
    twins.both("config rm used")
    twins.both("network rm back")


def _settle(twin: Twin) -> None:
    """Returns when all run or have ended, and the container of `gone` is gone."""
    ends = {"gone": 1, "job": 3, "gjob": 1, "web": 2, "quiet": 1, "told": 1, "shop_web": 1}

    def count(service: str) -> int:
        states = twin.ok(f"service ps {service} --format '{{{{.CurrentState}}}}'").splitlines()
        return sum(state.startswith(("Running", "Complete")) for state in states)

    twin.settle(lambda: all(count(name) == wanted for name, wanted in ends.items()))
    twin.ok(f"rm {twin.ok('ps -aq -f label=com.docker.swarm.service.name=gone')}")


@pytest.mark.parametrize("args", _SHOWN)
def test_what_is_shown_is_shown_alike_by_both_command_lines(stocked: Twins, args: str) -> None:
    ours, docker = stocked.each(lambda twin: twin.docker(args))
    assert ours == docker
    swarmd = stocked.ours.swarmd(args)
    docker = stocked.docker.docker_28(args)
    assert Ran(swarmd.code, swarmd.out, swarmd.err.strip()) == Ran(
        docker.code, docker.out, docker.err.strip()
    )


@pytest.mark.parametrize("story", _STORIES)
def test_a_story_is_told_alike(stocked: Twins, story: str) -> None:
    for args in _STORIES[story]:
        ours, docker = stocked.each(lambda twin, args=args: twin.docker(args))  # type: ignore[misc]  # mypy knows no defaults of lambdas
        assert ours == docker, args


@pytest.mark.parametrize("story", _STORIES)
def test_a_story_has_the_same_results_with_our_command_line(stocked: Twins, story: str) -> None:
    """Errors may say more than Docker's, so only output and exit status are compared."""
    for args in _STORIES[story]:
        if args not in _OURS_APART and not args.startswith("info "):
            ours = stocked.ours.swarmd(args)
            docker = stocked.docker.docker_28(args)
            assert (ours.code, ours.out) == (docker.code, docker.out), args


def test_no_flag_is_left_out() -> None:
    """Of those that the CLI's help names."""
    compared = [
        *_SHOWN, *(args for story in _STORIES.values() for args in story),
        *LISTS, *WRITES, *OUTSIDE,
    ]  # fmt: skip
    missing = []
    for noun in _NOUNS:
        for command in re.findall(r"^  ([a-z][a-z-]*) ", _help(noun), re.MULTILINE):
            words = [
                f" {args} " for args in compared if f"{args} ".startswith(f"{noun} {command} ")
            ]
            flags = re.findall(r"^ +(?:(-\w), )?(--[\w-]+)", _help(noun, command), re.MULTILINE)
            missing += [
                f"{noun} {command} {long}"
                for short, long in flags
                if not any(re.search(rf" ({long}|{short or long})[ =]", text) for text in words)
            ]
            missing += [] if words else [f"{noun} {command}"]
    assert sorted({*missing}) == sorted(_APART)


def _help(*command: str) -> str:
    ran = subprocess.run([DOCKER, *command, "--help"], capture_output=True, text=True, check=True)
    return ran.stdout
