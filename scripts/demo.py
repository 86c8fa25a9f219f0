#!/usr/bin/env python3
"""Starts three local members and a client. Then it kills the leader, wipes a member and undeletes a prefix.

    scripts/demo.py

It prints what the client noticed, and fails if an acknowledged write is lost. It listens only on 127.0.0.1, and removes
its processes and files at the end. RUSD_BIN names the server, with rusdctl beside it. The default is
target/release/rusd, or else the one on the PATH.
"""

import base64
import http.client
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import pairwise
from pathlib import Path
from typing import Any

TIMEOUT_SECONDS = 120
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
# The user's settings could point the programs at a real cluster or archive.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("ETCD", "RUSD"))}


class Failure(Exception):
    pass


REQUEST_ERRORS = (Failure, OSError, http.client.HTTPException)


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def prefix(text: str) -> dict[str, str]:
    return {"key": encoded(text), "range_end": encoded(text[:-1] + chr(ord(text[-1]) + 1))}


def until(what: str, attempt: Callable[[], Any]) -> Any:
    """Returns the first result that is true."""
    deadline, reason = time.monotonic() + TIMEOUT_SECONDS, ""
    while time.monotonic() < deadline:
        try:
            if result := attempt():
                return result
        except REQUEST_ERRORS as error:
            reason = f": {error}"
        time.sleep(0.1)
    raise Failure(f"waited {TIMEOUT_SECONDS} s for {what}{reason}")


def free_ports() -> Iterator[int]:
    """Below the kernel's ephemeral range, so that no connection takes the port of a member that is down."""
    for port in random.sample(range(30_000, 32_768), 100):
        with suppress(OSError):
            socket.create_server(("127.0.0.1", port)).close()
            yield port
    sys.exit("found no free ports from 30000 to 32767 on 127.0.0.1: stop what listens there")


class Member:
    def __init__(self, name: str, home: Path, ports: Iterator[int]) -> None:
        self.name, self.data, self.log = name, home / name, home / f"{name}.log"
        self.address, self.peer_url = f"127.0.0.1:{next(ports)}", f"http://127.0.0.1:{next(ports)}"
        self.processes: list[subprocess.Popen[bytes]] = []

    def start(self, command: list[str]) -> None:
        flags = [f"--name={self.name}", f"--data-dir={self.data}", f"--listen-peer-urls={self.peer_url}"]
        flags += [f"--{kind}-client-urls=http://{self.address}" for kind in ("listen", "advertise")]
        with self.log.open("ab") as log:
            self.processes.append(subprocess.Popen(command + flags, env=ENVIRONMENT, stdout=log, stderr=log))

    def kill(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

    def call(self, method: str, **request: Any) -> Any:
        with closing(http.client.HTTPConnection(self.address, timeout=10)) as connection:
            connection.request("POST", f"/v3/{method}", json.dumps(request))
            response = connection.getresponse()
            if response.status != 200:
                raise Failure(response.read().decode(errors="replace").strip())
            return json.load(response)

    def read(self, keys: str) -> dict[str, str]:
        """A linearizable read, which only a voter with a quorum serves."""

        def attempt() -> Any:
            return self.processes[-1].poll() is not None or self.call("kv/range", **prefix(keys))

        response = until(f"{self.name} to serve", attempt)
        if response is True:
            raise Failure(f"{self.name} has exited")
        return {it["key"]: it["value"] for it in response.get("kvs", [])}

    def is_leader(self) -> bool:
        status = self.call("maintenance/status")
        return bool(status.get("leader") == status["header"]["member_id"])


class Client(threading.Thread):
    """Puts new keys through one member. After an error, it moves to the next member."""

    def __init__(self, members: list[Member], first: Member) -> None:
        super().__init__(daemon=True)
        self.members, self.member = members, first
        self.acknowledged: list[float] = []
        self.errors: list[str] = []
        self.stopped = threading.Event()

    def run(self) -> None:
        while not self.stopped.wait(0.01):
            try:
                self.member.call("kv/put", key=encoded(f"/load/{len(self.acknowledged)}"), value=encoded("x"))
                self.acknowledged.append(time.monotonic())
            except REQUEST_ERRORS as error:
                self.errors.append(f"{self.member.name}: {getattr(error, 'strerror', None) or error}")
                self.member = self.members[(self.members.index(self.member) + 1) % len(self.members)]

    def await_writes(self) -> None:
        wanted = len(self.acknowledged) + 30
        until("the client's writes", lambda: len(self.acknowledged) >= wanted)

    @contextmanager
    def observing(self, title: str) -> Iterator[None]:
        print(f"\n{title}", flush=True)
        writes, failures = len(self.acknowledged), len(self.errors)
        yield
        self.await_writes()
        times, errors = self.acknowledged[writes - 1 :], self.errors[failures:]
        gap = max(later - earlier for earlier, later in pairwise(times))
        print(f"   The client: {len(times) - 1} puts succeeded, {len(errors)} failed. Longest gap: {gap * 1000:.0f} ms.")
        for error, count in Counter(errors).items():
            print(f"   {count} failed at {error}")


def undelete(server: Path, member: Member, archive: str) -> None:
    def rusdctl(*arguments: str) -> bool:
        command = [str(server.with_name("rusdctl")), f"--endpoints={member.address}", *arguments]
        done = subprocess.run(
            command, check=False, env=ENVIRONMENT, capture_output=True, text=True, timeout=TIMEOUT_SECONDS
        )
        if done.returncode:
            raise Failure(done.stderr.strip())
        return True

    keys = {encoded(f"/app/{n}"): encoded(f"value {n}") for n in range(100)}
    puts = [{"request_put": {"key": key, "value": value}} for key, value in keys.items()]
    before = until("the puts", lambda: member.call("kv/txn", success=puts))["header"]["revision"]
    until("the delete", lambda: member.call("kv/deleterange", **prefix("/app/")))
    print(f"   /app/ had {len(keys)} keys, and now has {len(member.read('/app/'))}.")
    print(f"   rusdctl undelete /app/ --from ARCHIVE --to-revision {before} --yes")
    # It fails until the backup has uploaded that revision.
    until("the undelete", lambda: rusdctl("undelete", "/app/", "--from", archive, "--to-revision", before, "--yes"))
    if member.read("/app/") != keys:
        raise Failure("/app/ differs after the undelete")
    print(f"   All {len(keys)} keys are back, with their values.")


def show(server: Path, members: list[Member], archive: str) -> None:
    cluster = ",".join(f"{it.name}={it.peer_url}" for it in members)
    command = [str(server), "--auto-membership", f"--initial-cluster={cluster}", f"--backup-url={archive}"]
    print("Starting three members with --auto-membership and --backup-url.", flush=True)
    for member in members:
        member.start(command)
    for member in members:
        member.read("/app/")

    def leader(among: list[Member]) -> Any:
        return until("a leader", lambda: next(filter(Member.is_leader, among), None))

    client = Client(members, leader(members))
    print(f"A client puts a key to {client.member.name}, waits 10 ms, and repeats. After an error, it changes members.")
    client.start()
    client.await_writes()

    victim = leader(members)
    with client.observing(f"1. Killing the leader, {victim.name}, with SIGKILL."):
        victim.kill()
        client.await_writes()
        print(f"   {leader([it for it in members if it is not victim]).name} leads. Restarting {victim.name}.")
        victim.start(command)
        victim.read("/app/")

    victim = client.member
    with client.observing(f"2. Killing {victim.name}, deleting its data, and starting it with the same flags."):
        victim.kill()
        shutil.rmtree(victim.data)
        client.await_writes()
        began = time.monotonic()
        victim.start(command)
        victim.read("/app/")
        print(f"   {victim.name} has rejoined by itself, and serves after {time.monotonic() - began:.1f} s.")

    with client.observing("3. Deleting the prefix /app/, and undeleting it."):
        undelete(server, client.member, archive)

    client.stopped.set()
    client.join()
    written = {encoded(f"/load/{n}") for n in range(len(client.acknowledged))}
    for member in members:
        if lost := written - member.read("/load/").keys():
            raise Failure(f"{member.name} lacks {len(lost)} acknowledged puts")
    print(f"\nEach member has all {len(written)} acknowledged puts.")


def find_server() -> Path:
    built = Path(__file__).resolve().parent.parent / "target/release/rusd"
    server = Path(os.environ.get("RUSD_BIN") or shutil.which(built) or shutil.which("rusd") or built).absolute()
    for program in (server, server.with_name("rusdctl")):
        if not shutil.which(program):
            sys.exit(f"{program} is missing: run `cargo build --release`, or set RUSD_BIN")
    return server


def ignore_signals() -> None:
    """A second Ctrl-C must not interrupt the cleanup."""
    for number in SIGNALS:
        signal.signal(number, signal.SIG_IGN)


def main() -> None:
    if sys.argv[1:]:
        sys.exit(__doc__)
    server, ports = find_server(), free_ports()
    for number in SIGNALS:
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    with ExitStack() as cleanup:
        home = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="rusd-demo-")))
        (home / "archive").mkdir()
        members = [Member(name, home, ports) for name in ("m1", "m2", "m3")]
        for member in members:
            cleanup.callback(member.kill)
        cleanup.callback(ignore_signals)
        try:
            show(server, members, (home / "archive").as_uri())
        except (Failure, subprocess.TimeoutExpired) as error:
            for log in sorted(home.glob("*.log")):
                print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-10:], sep="\n", file=sys.stderr)
            sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
