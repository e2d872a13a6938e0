"""Cause a fault in the packets of one network namespace of the lab.

| How | Effect on the chosen connections |
|---|---|
| refuses | Each packet gets a reset, also the first |
| hangs | A pod completes the handshake, and then drops all data. A link or a load balancer drops all packets |
| resets | The handshake works, and data causes a reset |
| slow | The packets that ``hangs`` drops are delayed |
| errors | Data is damaged, so that TLS or HTTP fails. A share of errors on a link is packet loss in one direction |

A share counts packets with data for ``resets`` and ``errors``. Otherwise it counts connections, also existing ones.
"""

import random
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from partial.programs import packet_queue

from meshkit.lab.lab_processes import run

TABLE = "ip partial_fault"
HOOKS = ("input", "forward", "output")
HAS_DATA = "meta l4proto tcp meta length > 80"
"""The headers of IP and TCP have at most 80 bytes."""

QUEUE_MARK = "0x100000"
TO_QUEUE = f"-m mark --mark {QUEUE_MARK}/{QUEUE_MARK} -j NFQUEUE --queue-bypass"
"""A rule of iptables, because some kernels lack the queue statement of nftables."""


@dataclass(frozen=True)
class Traffic:
    """The matches of nftables for both directions of a part's packets."""

    requests: str
    responses: str

    @classmethod
    def at_ports(cls, ports):
        return cls(f"tcp dport {ports}", f"tcp sport {ports}")


@contextmanager
def disturbed(namespace, traffic, fault):
    """Apply a fault in the network namespace with this path."""
    enter = ("nsenter", f"--net={namespace}", "--")
    lines = [f"create table {TABLE}", f"add chain {TABLE} fault"]
    lines += [f"add rule {TABLE} fault {rule}" for rule in _create_rules(traffic, fault)]
    for hook in HOOKS:  # after connection tracking (-200), and before the table mangle (-150)
        lines.append(f"add chain {TABLE} {hook} {{ type filter hook {hook} priority -160; }}")
        lines.append(f"add rule {TABLE} {hook} jump fault")
    with ExitStack() as undo:
        if any(QUEUE_MARK in line for line in lines):
            undo.enter_context(_queueing(enter, fault))
        run(*enter, "nft", "--file", "-", text="\n".join(lines) + "\n")
        undo.callback(run, *enter, "nft", f"delete table {TABLE}")
        yield


@contextmanager
def _queueing(enter, fault):
    delay_s = fault.delay_s / len(_list_directions(fault)) if fault.how == "slow" else 0
    program = [*enter, sys.executable, "-IS", packet_queue.__file__, fault.how, str(delay_s)]

    def change_rules(action):
        rules = "".join(f"{action} {hook.upper()} {TO_QUEUE}\n" for hook in HOOKS)
        run(*enter, "iptables-restore", "--noflush", text=f"*mangle\n{rules}COMMIT\n")

    with subprocess.Popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline(), "the packet queue did not start"
        change_rules("-A")
        try:
            yield
            assert process.poll() is None, "the packet queue ended during the fault"
        finally:
            change_rules("-D")


def _list_directions(fault):
    if fault.how_much == "direction":
        return [fault.direction]
    # Each response has many packets, so resets for a share of them would fail nearly all requests.
    if fault.where == "link" and (fault.how_much, fault.how) != ("share", "resets"):
        return ["requests", "responses"]
    return ["requests"]


def _create_rules(traffic, fault):
    by_chance = f"numgen random mod 100 < {fault.percent}"
    if (fault.where, fault.how_much, fault.how) == ("link", "share", "errors"):
        yield f"{getattr(traffic, fault.direction)} {by_chance} drop"
        return
    chosen = random.randrange(2, 1 << 30, 2)  # connections keep the marks of earlier faults
    spared = chosen + 1
    for direction in _list_directions(fault):
        match = getattr(traffic, direction)
        if fault.how_much == "new":
            yield f"{match} tcp flags & (syn | ack) == syn ct mark set {chosen}"
            match += f" ct mark {chosen}"
        elif fault.how_much == "path":
            start = f"GET {fault.path}".encode()
            match += f" @ih,0,{len(start) * 8} 0x{start.hex()}"
        elif fault.how_much == "share" and fault.how in ("resets", "errors"):
            match += f" {by_chance}"
        elif fault.how_much == "share" or (fault.where, fault.how_much) == ("balancer", "replica"):
            percent = fault.percent if fault.how_much == "share" else 50  # one of two instances behind the address
            undecided = f"{match} ct mark != {{ {chosen}, {spared} }}"
            yield f"{undecided} numgen random mod 100 < {percent} ct mark set {chosen}"
            yield f"{undecided} ct mark set {spared}"
            match += f" ct mark {chosen}"
        yield f"{match} {_create_action(fault)}"


def _create_action(fault):
    affected = "" if fault.where in ("link", "balancer") else HAS_DATA
    enqueue = f"meta mark set meta mark | {QUEUE_MARK}"
    opener = "ct direction original" if fault.where == "link" else ""
    # A rejected response would reset only the server, and the client would hang.
    reset = enqueue if _list_directions(fault) == ["responses"] else "reject with tcp reset"
    return {
        "refuses": f"{opener} meta l4proto tcp reject with tcp reset",
        "hangs": f"{affected} drop",
        "resets": f"{HAS_DATA} {reset}",
        "slow": f"{affected} {enqueue}",
        "errors": f"{HAS_DATA} {enqueue}",
    }[fault.how]
