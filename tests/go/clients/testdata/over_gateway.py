"""A service registers itself and is configured, with OpenStack's etcd3gw."""

import sys

import etcd3gw

etcd = etcd3gw.client(host=sys.argv[1], port=int(sys.argv[2]))

assert etcd.create("/config/mode", "slow")
assert not etcd.create("/config/mode", "off")
assert etcd.replace("/config/mode", "slow", "fast")
assert etcd.get("/config/mode") == [b"fast"]

events, cancel = etcd.watch_prefix("/services/")
lease = etcd.lease(ttl=600)
description = b"x" * 200_000
etcd.put("/services/a", description, lease=lease)
assert lease.refresh() == 600
assert lease.keys() == [b"/services/a"]
assert [value for value, _ in etcd.get_prefix("/", sort_order="descend")] == [description, b"fast"]
lease.revoke()
assert next(events)["kv"]["value"] == description
assert next(events)["type"] == "DELETE"
cancel()

with etcd.lock("job", ttl=600) as lock:
    assert lock.is_acquired()
    assert not etcd.lock("job").acquire()
assert not lock.is_acquired()

assert etcd.delete("/config/mode")
assert not etcd.delete("/config/mode")
assert [member["ID"] for member in etcd.members()] == [etcd.status()["leader"]]
print("done")
