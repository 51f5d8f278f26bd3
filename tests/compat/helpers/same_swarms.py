"""The helpers of `test_same_swarms` that other tests use too."""

_SECRET = "3pu6hszjas19xyp7ghgosyx9k8atbfcr8p2is99znpy26u2lkl"
_TOKEN = f"SWMTKN-1-{_SECRET}-1awxwuwd3z9j1z3puu7rcgdbx"
OUTSIDE = [
    "swarm leave", "swarm leave --force", "swarm update --cert-expiry 1h", "swarm ca", "swarm unlock",
    "swarm unlock-key", "swarm join-token worker", "node ls", "node inspect self", "node ps", "service ls",
    "stack ls", "secret ls", "config ls", "network create -d overlay x",
    "swarm init --advertise-addr foo", "swarm init --advertise-addr 0.0.0.0", "swarm init --advertise-addr eth9",
    "swarm init --advertise-addr 127.0.0.1:5:6", "swarm init --advertise-addr http://127.0.0.1",
    "swarm init --advertise-addr 127.0.0.300", "swarm init --advertise-addr [::1", "swarm init --advertise-addr ::",
    "swarm init --listen-addr foo", "swarm init --listen-addr foo:2377", "swarm init --listen-addr 127.0.0.1:foo",
    "swarm init --data-path-addr foo", "swarm init --data-path-addr 0.0.0.0", "swarm init --data-path-addr 127.0.0.1:5",
    "swarm init --data-path-port 80", "swarm init --data-path-port 70000", "swarm init --data-path-port foo",
    "swarm init --default-addr-pool foo", "swarm init --default-addr-pool 10.0.0.0",
    "swarm init --default-addr-pool 10.0.0.0/28",
    "swarm init --default-addr-pool 10.0.0.0/33", "swarm init --default-addr-pool-mask-length 30",
    "swarm init --default-addr-pool 10.0.0.0/8 --default-addr-pool 10.1.0.0/16",
    "swarm init --default-addr-pool 10.20.0.0/16 --default-addr-pool-mask-length 8",
    "swarm init --availability foo", "swarm init --external-ca foo", "swarm init --cert-expiry 1m",
    "swarm init --dispatcher-heartbeat -1s",
    "swarm join --token foo 127.0.0.1", "swarm join --token SWMTKN-1-foo-bar 127.0.0.1",
    f"swarm join --token SWMTKN-2-{_SECRET}-1awxwuwd3z9j1z3puu7rcgdbx 127.0.0.1",
    f"swarm join --token SWMTKN-1-{_SECRET} 127.0.0.1", f"swarm join --token {_TOKEN} ''", "swarm join",
    f"swarm join --token {_TOKEN} --listen-addr foo 127.0.0.1:5",
    "swarm join --token foo --availability drain --advertise-addr 127.0.0.1 --data-path-addr 127.0.0.1 127.0.0.1",
    f"swarm join --token {_TOKEN} --availability foo 127.0.0.1:5",
    "swarm init --advertise-addr lo",
    ("swarm init --advertise-addr eth0:4000 --listen-addr eth0:4000 --data-path-addr eth0 --data-path-port 7777 "
    "--availability drain --default-addr-pool 10.20.0.0/16 --default-addr-pool-mask-length 26 --max-snapshots 5 "
    "--snapshot-interval 100 --task-history-limit 2 --cert-expiry 48h --dispatcher-heartbeat 7s"),
    "swarm init --force-new-cluster", "swarm init --autolock", "swarm init",
]  # fmt: skip
