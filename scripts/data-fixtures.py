#!/usr/bin/env python3
"""Writes small data directories with a given rusd binary, for tests/compatibility/data.rs.

    scripts/data-fixtures.py RUSD tests/compatibility/releases/NAME [ENGINE...]

Each engine gives two archives: data-ENGINE-stopped.tar.gz and data-ENGINE-killed.tar.gz. An archive has the directory
`data`, and `expected.txt` with what that binary answered before it ended. The directory has a checkpoint, a compaction,
history, leases, and users and roles if the binary supports them. In a killed one, the last writes are only in the log.

With LARGE=1, the history has 34 MiB more. The directory then has a stored key index and a checkpoint in parts.

With PREWRITTEN=1, the newest segment of the log is prewritten. TMPDIR must be on ext4 or XFS.

With QUOTA=1, the prefix a/ has a quota with a bound on history. That needs rusdctl beside RUSD.

With LIMIT=1, the address 127.0.0.1 has a rate limit. That needs rusdctl too. With USER_LIMIT=1, the user app has
one at that address.

With MOVED=1, the directory is copied before the last start, which therefore raises the revision. That also applies to
`backup` below.

With RUSD_AUTO_MEMBERSHIP=true, the directory has a history ID and the intended members.

If JOIN names an etcd binary, the member first replaces that etcd, and so keeps its version and apply mode. That etcd
listens on PORT + 2 and PORT + 3.

With ADMITTED=1, two other members first admit the member while they cannot dial it, and are then removed. The log's
lineage has that admission. This listens on PORT + 2 through PORT + 6.

With `backup` as the engine it writes backup.tar.gz instead: the archive of a continuous backup, with `expected.txt` and
the private key `key.txt`, and the member's `BACKUP_LINEAGE`. The archive has packs, notes, and a plain and an encrypted
part. That needs age-keygen. With SECOND=restored, the encrypted part is a second timeline after a restore. With
SECOND=forked, it is a second line, because a copy of the member has continued the first.

With `marked` as the engine it writes marked.tar.gz: a restored directory whose revision has yet to be raised.

With `copied` as the engine it writes copied.tar.gz: one of two voters, whose log is marked as a copy. The other voter,
at PORT + 3, never starts.

With `rollback` as the engine it writes tenant.plan, for tests/go/ctl/rollback_test.go. That needs rusdctl beside RUSD.

It needs GNU tar, fallocate and etcdctl (`scripts/tools.sh etcd` builds it). It listens on PORT and PORT + 1.
"""

import base64
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
import zlib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

ETCDCTL = Path(__file__).parent.parent / "target/go-bin/etcdctl"
PORT = int(os.environ.get("PORT", "23790"))
CLIENT_URL, PEER_URL = f"http://127.0.0.1:{PORT}", f"http://127.0.0.1:{PORT + 1}"
TIMEOUT_S = 120
READY = "ready to serve client requests"
LEASE_TTL_S = 100_000
POLICIES = {
    "QUOTA": ["quota", "set", "a/", "--max-history-bytes=7"],
    "LIMIT": ["limit", "set", "--for-address=127.0.0.1", "--bytes-per-second=7"],
    "USER_LIMIT": ["limit", "set", "--for-user=app", "--for-address=127.0.0.1", "--bytes-per-second=7"],
}


class Member:
    """A single member, and etcdctl as its client."""

    def __init__(self, binary: str, engine: str, directory: Path) -> None:
        self.data, self.log = directory / "data", directory / "log.txt"
        self.command = [
            binary, "--name=m1", f"--data-dir={self.data}", f"--storage-engine={engine}",
            f"--listen-client-urls={CLIENT_URL}", f"--advertise-client-urls={CLIENT_URL}",
            f"--listen-peer-urls={PEER_URL}", f"--initial-advertise-peer-urls={PEER_URL}",
            f"--initial-cluster=m1={PEER_URL}", "--raft-log-segment-bytes=1048576",
        ]  # fmt: skip
        self.login: list[str] = []

    @contextmanager
    def running(self, *flags: str, kill: bool = False, awaited: str = READY) -> Iterator[None]:
        with self.log.open("w") as log, subprocess.Popen([*self.command, *flags], stderr=log) as process:
            try:
                self.wait_for(awaited)
                yield
            finally:
                process.send_signal(9 if kill else 15)

    def wait_for(self, line: str, after: int = 0) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while line not in self.log.read_text()[after:]:
            if time.monotonic() > deadline:
                sys.exit(f"the member did not log {line!r}:\n{self.log.read_text()}")
            time.sleep(0.05)

    def ctl(self, *arguments: object, stdin: bytes = b"") -> Any:
        options = [f"--endpoints={CLIENT_URL}", "--write-out=json", f"--command-timeout={TIMEOUT_S}s", *self.login]
        command = [str(ETCDCTL), *options, *map(str, arguments)]
        output = subprocess.run(command, input=stdin, stdout=subprocess.PIPE, check=True).stdout
        return json.loads(output) if output.startswith((b"{", b"[")) else None

    def transaction(self, operations: list[str]) -> None:
        self.ctl("txn", stdin=("\n" + "\n".join(operations) + "\n\n\n").encode())

    def move_if_asked(self) -> None:
        if os.environ.get("MOVED"):
            shutil.copytree(self.data.rename(self.data.with_name("original")), self.data)

    def grant(self) -> str:
        return f"{self.ctl('lease', 'grant', LEASE_TTL_S)['ID']:x}"


def replace_etcd(member: Member, binary: str, directory: Path) -> None:
    """Joins a single etcd as a learner, gets a vote, and removes it."""
    client, peer = (f"http://127.0.0.1:{PORT + offset}" for offset in (2, 3))
    command = [
        binary, "--name=etcd", f"--data-dir={directory / 'etcd'}", f"--initial-cluster=etcd={peer}",
        f"--listen-client-urls={client}", f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}",
        f"--initial-advertise-peer-urls={peer}", "--strict-reconfig-check=false",
    ]  # fmt: skip

    def ctl(*arguments: str) -> bytes:
        options = [f"--endpoints={client}", "--write-out=json", f"--command-timeout={TIMEOUT_S}s"]
        return subprocess.run([str(ETCDCTL), *options, *arguments], stdout=subprocess.PIPE, check=True).stdout

    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as etcd:
        try:
            ctl("get", "ready")
            added = json.loads(ctl("member", "add", "m1", f"--peer-urls={PEER_URL}", "--learner"))
            own, other = f"{added['member']['ID']:x}", f"{added['header']['member_id']:x}"
            joining = [f"--initial-cluster=etcd={peer},m1={PEER_URL}", "--initial-cluster-state=existing"]
            with member.running(*joining, "--strict-reconfig-check=false"):
                ctl("member", "promote", own)
                ctl("move-leader", own)
                member.ctl("put", "a/joined", "v")
                member.ctl("member", "remove", other)
        finally:
            etcd.kill()


def get_admitted(member: Member, directory: Path) -> None:
    """Bootstraps with two others, restarts where they cannot dial it, and removes them."""
    urls = [f"http://127.0.0.1:{PORT + offset}" for offset in range(7)]
    shared = [f"--initial-cluster=m1={urls[1]},m2={urls[3]},m3={urls[5]}", "--strict-reconfig-check=false"]
    with ExitStack() as others:
        for name, client, peer in [("m2", urls[2], urls[3]), ("m3", urls[4], urls[5])]:
            command = [
                *member.command, *shared, f"--name={name}", f"--data-dir={directory / name}",
                f"--listen-client-urls={client}", f"--advertise-client-urls={client}",
                f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
            ]  # fmt: skip
            others.callback(others.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL)).kill)
        with member.running(*shared):
            member.ctl("put", "a/bootstrapped", "v")
        with member.running(*shared, f"--listen-peer-urls={urls[6]}"):
            member.wait_for("the cluster has admitted this process")
        with member.running(*shared):
            for listed in member.ctl("member", "list")["members"]:
                if listed["name"] != "m1":
                    member.ctl("member", "remove", f"{listed['ID']:x}")


def write_keys(member: Member, prefix: str) -> None:
    """Keys with several versions, deleted and recreated keys, unusual sizes, and leases."""
    member.transaction([f"put {prefix}/{n:03} first-{n * n}" for n in range(100)])
    member.transaction([f"put {prefix}/{n:03} second-{n}" for n in range(0, 100, 3)])
    member.ctl("del", f"{prefix}/01", "--prefix")
    member.ctl("put", f"{prefix}/012", "recreated")
    member.ctl("put", f"{prefix}/empty", "")
    member.ctl("put", f"{prefix}/large", stdin=bytes(range(256)) * 300)
    member.ctl("put", f"{prefix}/{'long' * 300}", "long key")
    kept, revoked = member.grant(), member.grant()
    member.ctl("put", f"{prefix}/leased", "kept", f"--lease={kept}")
    member.ctl("put", f"{prefix}/revoked", "gone", f"--lease={revoked}")
    member.ctl("lease", "revoke", revoked)


def write_auth(member: Member) -> None:
    """Enables auth, unless the binary has none."""
    try:
        member.ctl("role", "add", "reader")
    except subprocess.CalledProcessError:
        print("this binary has no users and roles", file=sys.stderr)
        return
    member.ctl("role", "grant-permission", "reader", "read", "a/", "--prefix")
    member.ctl("role", "grant-permission", "reader", "readwrite", "own")
    member.ctl("role", "add", "root")
    for user, role in [("root", "root"), ("app", "reader")]:
        member.ctl("user", "add", f"{user}:{user}-password")
        member.ctl("user", "grant-role", user, role)
    member.ctl("auth", "enable")
    member.login = ["--user=root:root-password"]


def text(encoded: str) -> str:
    return base64.b64decode(encoded).decode()


def contents(member: Member) -> Iterator[str]:
    """The lines that `contents` in tests/compatibility/data.rs also computes."""
    summary = member.ctl("endpoint", "hashkv")[0]["HashKV"]
    header, compacted = summary["header"], summary["compact_revision"]
    yield f"cluster {header['cluster_id']:x} member {header['member_id']:x}"
    yield f"revision {header['revision']} compacted {compacted} hash {summary['hash']}"
    for revision in (compacted, header["revision"]):
        for kv in member.ctl("get", "", "--from-key", f"--rev={revision}")["kvs"]:
            numbers = [kv.get(field, 0) for field in ("create_revision", "mod_revision", "version", "lease")]
            checksum = zlib.crc32(base64.b64decode(kv.get("value", "")))
            yield f"at {revision} key {text(kv['key'])} {numbers} value {checksum:08x}"
    for lease in sorted(lease["id"] for lease in member.ctl("lease", "list")["leases"]):
        found = member.ctl("lease", "timetolive", f"{lease:x}", "--keys")
        yield f"lease {lease:x} ttl {found['granted-ttl']} keys {','.join(sorted(map(text, found['keys'])))}"
    for user in member.ctl("user", "list")["users"] if member.login else []:
        yield f"user {user} roles {','.join(member.ctl('user', 'get', user)['roles'])}"
    for role in member.ctl("role", "list")["roles"] if member.login else []:
        for grant in member.ctl("role", "get", role).get("perm", []) if role != "root" else []:
            key, end = text(grant["key"]), text(grant.get("range_end", ""))
            yield f"role {role} type {grant.get('permType', 0)} {key}..{end}"


def make(binary: str, engine: str, ending: str, archive: Path) -> None:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        member = Member(binary, engine, directory)
        if etcd := os.environ.get("JOIN"):
            replace_etcd(member, etcd, directory)
        if os.environ.get("ADMITTED"):
            get_admitted(member, directory)
        if os.environ.get("PREWRITTEN"):
            with member.running("--raft-log-compression=none"):
                for _ in range(12):
                    member.ctl("del", "x" * 100_000)
        with member.running("--checkpoint-interval=1s"):
            write_keys(member, "a")
            member.ctl("compaction", 5, "--physical")
            for n in range(34 if os.environ.get("LARGE") else 0):
                member.ctl("put", "history", stdin=bytes([65 + n]) * (1 << 20))
            member.ctl("del", "history")
            write_auth(member)
            logged = len(member.log.read_text())
            member.ctl("put", "a/before-checkpoint", "v")
            member.wait_for("finished a checkpoint", after=logged)
        member.move_if_asked()
        with member.running("--engine-persist-interval=1h", kill=ending == "killed"):
            write_keys(member, "b")
            member.ctl("compaction", 7, "--physical")
            member.transaction(["del a/000", "put a/001 third"])
            for variable, policy in POLICIES.items():
                if os.environ.get(variable):
                    subprocess.run([f"{binary}ctl", f"--endpoints={CLIENT_URL}", *member.login, *policy], check=True)
            (directory / "expected.txt").write_text("".join(f"{line}\n" for line in contents(member)))
        for file in member.data.rglob("*"):
            if file.is_file() and file.stat().st_size > 0:
                subprocess.run(["fallocate", "--dig-holes", file], check=True)
        pack(archive, directory, "data", "expected.txt")


def make_backup(binary: str, archive: Path) -> None:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        member, key = Member(binary, "redb", directory), directory / "key.txt"
        subprocess.run(["age-keygen", "-o", key], check=True)
        recipient = subprocess.run(["age-keygen", "-y", key], stdout=subprocess.PIPE, text=True, check=True).stdout
        flags = [f"--backup-url=file://{directory}/archive", "--backup-interval=50ms"]
        flags.append("--backup-verify-interval=1s")
        with member.running(*flags):
            member.wait_for("proved the backup")
            write_keys(member, "a")
            member.ctl("compaction", 5, "--physical")
            write_auth(member)
        if os.environ.get("SECOND") == "restored":
            shutil.rmtree(member.data)
            identity = [it for it in member.command if it.startswith(("--name", "--data-dir", "--initial"))]
            restore = [f"{binary}utl", "backup", "restore", f"file://{directory}/archive", "--bump-revision=0"]
            subprocess.run([*restore, *identity], check=True)
        elif os.environ.get("SECOND") == "forked":
            shutil.copytree(member.data, directory / "copy")
            with member.running(*flags, f"--data-dir={directory / 'copy'}"):
                member.wait_for("this member now uploads the backup")
                member.ctl("put", "of the copy", "v")
        member.move_if_asked()
        with member.running(*flags, f"--backup-recipient={recipient.strip()}", "--backup-retention=1m"):
            write_keys(member, "b")
            member.wait_for("uploaded a base snapshot")
            member.ctl("compaction", 7, "--physical")
            member.transaction(["del a/000", "put a/001 third"])
            member.wait_for("verified only the checksums")
            (directory / "expected.txt").write_text("".join(f"{line}\n" for line in contents(member)))
        pack(archive, directory, "archive", "data/member/snap/db/BACKUP_LINEAGE", "expected.txt", "key.txt")


def make_marked(binary: str, archive: Path) -> None:
    """Restores the first timeline of an archive whose second one is far ahead of the clock."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        member, url = Member(binary, "store", directory), f"file://{directory}/archive"
        identity = [it for it in member.command if it.startswith(("--name", "--data-dir", "--initial"))]
        for bump in (["--bump-revision=200000000000000", "--mark-compacted"], []):
            with member.running(f"--backup-url={url}", "--backup-interval=50ms"):
                member.ctl("put", "k", "v")
                subprocess.run([f"{binary}ctl", f"--endpoints={CLIENT_URL}", "backup", "now"], check=True)
            shutil.rmtree(member.data)
            subprocess.run([f"{binary}utl", "backup", "restore", url, "--timeline=1", *identity, *bump], check=True)
        pack(archive, directory, "data")


def make_copied(binary: str, archive: Path) -> None:
    with tempfile.TemporaryDirectory() as name:
        member = Member(binary, "store", Path(name))
        with member.running():
            member.ctl("put", "k", "v")
            member.ctl("member", "add", "m2", f"--peer-urls=http://127.0.0.1:{PORT + 3}")
        shutil.copytree(member.data.rename(member.data.with_name("original")), member.data)
        with member.running(awaited="--vote-from-copy="):
            pass
        pack(archive, Path(name), "data")


def make_plan(binary: str, plan: Path) -> None:
    with tempfile.TemporaryDirectory() as name:
        member = Member(binary, "store", Path(name))
        with member.running():
            member.transaction(["put /a/changed old", "put /a/deleted old", "put /a/equal same"])
            member.ctl("put", "/a/leased", "old", f"--lease={member.grant()}")
            revision = member.ctl("put", "/a/empty", "")["header"]["revision"]
            member.transaction(["put /a/changed new", "put /a/created new", "del /a/deleted", "del /a/empty"])
            rollback = ["rollback", "/a/", f"--to-revision={revision}", f"--save={plan}", "--yes"]
            subprocess.run([f"{binary}ctl", f"--endpoints={CLIENT_URL}", *rollback], check=True)


def pack(archive: Path, directory: Path, *names: str) -> None:
    options = ["--sparse", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "-I", "gzip -9 -n"]
    subprocess.run(["tar", *options, "-cf", archive, "-C", directory, *names], check=True)


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    binary, output = sys.argv[1], Path(sys.argv[2])
    output.mkdir(parents=True, exist_ok=True)
    for engine in sys.argv[3:] or ["redb", "sled", "store"]:
        if engine == "backup":
            make_backup(binary, output / "backup.tar.gz")
            continue
        if engine == "marked":
            make_marked(binary, output / "marked.tar.gz")
            continue
        if engine == "copied":
            make_copied(binary, output / "copied.tar.gz")
            continue
        if engine == "rollback":
            make_plan(binary, output / "tenant.plan")
            continue
        for ending in ("stopped", "killed"):
            make(binary, engine, ending, output / f"data-{engine}-{ending}.tar.gz")


if __name__ == "__main__":
    main()
