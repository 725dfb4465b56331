#!/bin/sh
# Patroni 3.0.2 (Debian 12) with `etcd3`: a primary whose lease has expired renews its lock without a comparison, and so takes the lock
# from its successor. After a partition the successor demotes itself, and the former primary leads again, without the commits of the
# meantime. Patroni 4.0.7 (Debian 13) compares the owner. So the image of examples/postgres-ha uses Debian 13.
#
# Observed: "3.0.2: renewed=True owner=former" and "4.0.7: renewed=False owner=successor".
# Needs root, pip, and etcd and etcdctl 3.4.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
for version in 3.0.2 4.0.7; do
	python3 -m pip install --quiet --disable-pip-version-check --no-warn-conflicts --root-user-action ignore --target $version \
		"patroni[etcd3]==$version" python-etcd==0.4.5 urllib3==1.26.20 psycopg2-binary==2.9.10
done

cat >renew.py <<'END'
import subprocess
from patroni.dcs import get_dcs
from patroni.version import __version__ as version

def connect(name):
    return get_dcs({"scope": version, "name": name, "ttl": 20, "loop_wait": 1, "retry_timeout": 9, "etcd3": {"host": "127.0.0.1:2379"}})

def etcdctl(*words):
    return subprocess.check_output(["etcdctl", *words], text=True).strip()

former, successor = connect("former"), connect("successor")
assert former.attempt_to_acquire_leader()
cluster = former.get_cluster()
while cluster.leader is None:
    cluster = former.get_cluster()

# The lease ends as in a partition.
etcdctl("lease", "revoke", format(int(cluster.leader.session), "x"))
assert successor.attempt_to_acquire_leader()

renewed = former.update_leader(None) if version < "4" else former.update_leader(cluster, None)
print(f"{version}: renewed={renewed} owner={etcdctl('get', '--print-value-only', f'/service/{version}/leader')}")
END

timeout 120 unshare --net --pid --fork --kill-child sh -ec '
	ip link set lo up
	etcd >etcd.log 2>&1 &
	until etcdctl endpoint health >/dev/null 2>&1; do sleep 0.2; done
	for version in 3.0.2 4.0.7; do PYTHONPATH=$version python3 renew.py; done' | tee output
grep -qx '3.0.2: renewed=True owner=former' output
grep -qx '4.0.7: renewed=False owner=successor' output
