# Starts etcd.  A member that has lost its volume first replaces its former self in the cluster.
set -eu
export ETCDCTL_ENDPOINTS=etcd:2379 ETCDCTL_COMMAND_TIMEOUT=3s

if [ ! -d "$ETCD_DATA_DIR/member/wal" ] && members=$(etcdctl member list 2>/dev/null); then
  former=$(echo "$members" | grep ", started, $ETCD_NAME," | cut -d, -f1)
  [ -z "$former" ] || etcdctl member remove "$former"
  etcdctl member list | grep -q "$ETCD_INITIAL_ADVERTISE_PEER_URLS" ||
    etcdctl member add "$ETCD_NAME" --peer-urls "$ETCD_INITIAL_ADVERTISE_PEER_URLS"
  export ETCD_INITIAL_CLUSTER_STATE=existing
fi
exec etcd
