"""A service registers itself and is configured, with aetcd."""

import asyncio
import sys

import aetcd


async def main(host, port):
    async with aetcd.Client(host, int(port)) as etcd:
        await etcd.put(b"/config/mode", b"slow")
        assert await etcd.replace(b"/config/mode", b"slow", b"fast")
        assert not await etcd.replace(b"/config/mode", b"slow", b"off")
        assert (await etcd.get(b"/config/mode")).value == b"fast"

        watch = await etcd.watch_prefix(b"/services/")
        lease = await etcd.lease(600)
        await etcd.put(b"/services/a", b"up", lease=lease)
        assert (await lease.refresh()).TTL == 600
        assert [kv.key for kv in await etcd.get_prefix(b"/")] == [b"/config/mode", b"/services/a"]
        await lease.revoke()
        events = aiter(watch)
        assert [(await anext(events)).kind for _ in range(2)] == ["PUT", "DELETE"]
        await watch.cancel()

        async with etcd.lock(b"job", ttl=600) as lock:
            assert await lock.is_acquired()
        assert not await lock.is_acquired()

        assert [member.name async for member in etcd.members()] == [(await etcd.status()).leader.name]
    print("done")


asyncio.run(main(*sys.argv[1:]))
