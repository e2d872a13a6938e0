"""Format the figures of downloads.py as rows: what, result, failed requests, ratio and aim."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from bench.command import Figures
from bench.downloads import HOPS, LOSS, PROTOCOLS

MIN_DOWNLOAD_RATIO = 0.8
MAX_CPU_RATIO = 1.5
MIN_LOSS_RATIO = 0.5
MEMORY_MIB = 300

Row = tuple[str, ...]


def _describe_download(found: Figures) -> Iterator[Row]:
    for name, own in found.items():
        rates = own["runs"]["mb_per_s"]
        text = f"{own['mb_per_s']:.1f} MB/s ({min(rates):.1f} to {max(rates):.1f})"
        aim = _require_at_least(own["ratio"], MIN_DOWNLOAD_RATIO) if name in PROTOCOLS else ""
        yield f"download, {name}", text, _count_failed(own), _format(own["ratio"]), aim


def _describe_cpu(found: Figures) -> Iterator[Row]:
    failed = _count_failed(found["tcp"], found["haproxy"])
    for group, ratio in found["ratios"].items():
        text = f"{_format(found['tcp'][group])} s/GB, HAProxy {_format(found['haproxy'][group])} s/GB"
        aim = _evaluate(f"at most {MAX_CPU_RATIO}", is_met=ratio is not None and ratio <= MAX_CPU_RATIO)
        yield f"cpu over tcp, {group}", text, failed, _format(ratio), aim if group == "total" else ""


def _describe_loss(found: Figures) -> Iterator[Row]:
    for name, own in found.items():
        text = "{requests_per_s:.1f} small requests/s beside {mb_per_s:.1f} MB/s".format(**own)
        result = (
            (_format(own["ratio"]), _require_at_least(own["ratio"], MIN_LOSS_RATIO)) if "ratio" in own else ("", "")
        )
        yield f"{LOSS:.0%} loss, {name}", text, _count_failed(own), *result


def _describe_paused(found: Figures) -> Iterator[Row]:
    for name, own in found.items():
        for hop, peak in own["memory_mib"].items():
            resident = peak.get("resident", 0)
            container = peak.get("container", 0)
            text = f"process {resident} MiB, container {container} MiB with {peak.get('buffers', 0)} MiB of buffers"
            ratio = max(resident, container) / MEMORY_MIB
            aim = _evaluate(f"under {MEMORY_MIB} MiB", is_met=ratio < 1 and own["stalled"] and not own["failed"])
            yield (
                f"{own['requests']} paused, {name}, {hop.replace('_', ' ')}",
                text if own["stalled"] else f"{text}, still growing",
                _count_failed(own),
                *((_format(ratio), aim) if hop in HOPS["ends"] else ("", "")),
            )


DESCRIPTIONS: dict[str, Callable[[Figures], Iterator[Row]]] = {
    "download": _describe_download,
    "cpu": _describe_cpu,
    "loss": _describe_loss,
    "paused": _describe_paused,
}


def _count_failed(*found: Figures) -> str:
    return f"{sum(each['failed'] for each in found)} of {sum(each['requests'] for each in found)}"


def _format(number: float | None) -> str:
    return "-" if number is None else f"{number:.2f}"


def _require_at_least(ratio: float | None, least: float) -> str:
    return _evaluate(f"at least {least}", is_met=ratio is not None and ratio >= least)


def _evaluate(aim: str, *, is_met: bool) -> str:
    return f"{aim}: {'met' if is_met else 'missed'}"
