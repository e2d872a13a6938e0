"""Change the wall clock of a single process.

Programs read the time with the vDSO, which is kernel code in the memory of each process. This module replaces the
vDSO's functions with code that calls the kernel and adds seconds to the result.
"""

from __future__ import annotations

import platform
import signal
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from os import kill
from pathlib import Path

from meshkit.lab.lab_processes import wait_until

PROGRAM_HEADER, DYNAMIC_ENTRY, SYMBOL = struct.Struct("<IIQQQQQQ"), struct.Struct("<QQ"), struct.Struct("<IBBHQQ")
PT_DYNAMIC, DT_STRTAB, DT_SYMTAB = 2, 5, 6
STOPPED_S = 5.0


def _code(seconds: int) -> dict[str, bytes]:
    """Return x86-64 machine code for each vDSO function.

    The code calls the kernel and adds the seconds to the result.
    """
    add = struct.pack("<i", seconds)
    return {
        # mov eax, 228; syscall; test edi, edi (CLOCK_REALTIME); jne past the add; add qword [rsi], seconds; ret
        "__vdso_clock_gettime": bytes.fromhex("b8e40000000f05 85ff 7507 488106") + add + b"\xc3",
        # mov eax, 96; syscall; test rdi, rdi; je past the add; add qword [rdi], seconds; ret
        "__vdso_gettimeofday": bytes.fromhex("b8600000000f05 4885ff 7407 488107") + add + b"\xc3",
        # mov eax, 201; syscall; add rax, seconds; test rdi, rdi; je past the store; mov [rdi], rax; ret
        "__vdso_time": bytes.fromhex("b8c90000000f05 4805") + add + bytes.fromhex("4885ff 7403 488907 c3"),
    }


@contextmanager
def shifted(pid: int, seconds: int) -> Iterator[None]:
    """Set a process's wall clock ahead by this many seconds."""
    assert platform.machine() == "x86_64", "the code that is put into the process is x86-64's"
    begin, end = _mapped(pid)
    image = _read(pid, begin, end - begin)
    places = _symbols(image)
    code = {begin + places[name]: body for name, body in _code(seconds).items()}
    before = {at: image[at - begin : at - begin + len(body)] for at, body in code.items()}
    _write(pid, code)
    try:
        yield
    finally:
        if Path(f"/proc/{pid}").exists():
            _write(pid, before)


def _mapped(pid: int) -> tuple[int, int]:
    lines = Path(f"/proc/{pid}/maps").read_text().splitlines()
    found = next(line for line in lines if line.endswith("[vdso]"))
    begin, _, end = found.split()[0].partition("-")
    return int(begin, 16), int(end, 16)


def _read(pid: int, at: int, length: int) -> bytes:
    with Path(f"/proc/{pid}/mem").open("rb", buffering=0) as memory:
        memory.seek(at)
        return memory.read(length)


def _write(pid: int, code: dict[int, bytes]) -> None:
    """Write to a process's memory while it is stopped and no thread runs the changed code."""
    places = [range(at, at + len(body)) for at, body in code.items()]

    def stands() -> bool:
        kill(pid, signal.SIGSTOP)
        wait_until(lambda: all(_state(task) == "T" for task in _tasks(pid)), STOPPED_S, f"process {pid} to stop")
        if any(_counter(task) in place for task in _tasks(pid) for place in places):
            kill(pid, signal.SIGCONT)
            return False
        return True

    wait_until(stands, STOPPED_S, f"process {pid} outside of its vDSO")
    try:
        with Path(f"/proc/{pid}/mem").open("r+b", buffering=0) as memory:
            for at, body in code.items():
                memory.seek(at)
                memory.write(body)
    finally:
        kill(pid, signal.SIGCONT)


def _tasks(pid: int) -> list[Path]:
    return list(Path(f"/proc/{pid}/task").iterdir())


def _state(task: Path) -> str:
    return (task / "stat").read_text().rpartition(")")[2].split()[0]


def _counter(task: Path) -> int:
    """Return a thread's instruction pointer, the last word of its ``syscall`` file."""
    return int((task / "syscall").read_text().split()[-1], 16)


def _symbols(image: bytes) -> dict[str, int]:
    """Return the offsets of the vDSO's functions from its dynamic symbol table."""
    (headers,), (count,) = struct.unpack_from("<Q", image, 32), struct.unpack_from("<H", image, 56)
    segments = [PROGRAM_HEADER.unpack_from(image, headers + PROGRAM_HEADER.size * n) for n in range(count)]
    offset, size = next((found[2], found[5]) for found in segments if found[0] == PT_DYNAMIC)
    entries = dict(DYNAMIC_ENTRY.iter_unpack(image[offset : offset + size]))
    names, table = entries[DT_STRTAB], entries[DT_SYMTAB]
    found = {}
    for at in range(table, names, SYMBOL.size):
        if at + SYMBOL.size > names:
            break
        name, _, _, _, value, _ = SYMBOL.unpack_from(image, at)
        found[image[names + name : image.index(b"\0", names + name)].decode(errors="replace")] = value
    return found
