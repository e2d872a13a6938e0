"""Summarize a soak, and list the promises that it has found broken."""

from dataclasses import asdict

from unattended.caller_program import WRONG
from unattended.calls import SILENCE_S
from unattended.events import KINDS
from unattended.renewals import LEAVES

RENEWALS = 3


def describe_result(result):
    """Return one line about a step."""
    parts = [f"fault {result.fault_s} s", f"longest outage {result.outage_s} s"]
    if result.alert_s is not None:
        parts.append(f"alert after {result.alert_s} s")
    if result.settled_s is not None:
        parts += [f"requests back after {result.returned_s} s", f"all healthy after {result.settled_s} s"]
    parts += [f"{count} x {error}" for error, count in result.errors.items()]
    verdict = f"FAILED ({'; '.join(result.problems)})" if result.problems else "ok"
    return f"{result.step}: {verdict}: {', '.join(parts)}"


def summarize_requests(calls, outages, results, began):
    """Return the figures of the requests. Times are seconds since ``began``."""

    def is_in_step(moment):
        return any(each.began <= moment <= each.ended for each in results)

    outside = [each for each in calls if not is_in_step(each.ended)]
    failed = [each for each in outside if each.error]
    silences = [each for each in outages if not each.errors and not is_in_step(each.began + SILENCE_S)]
    return {
        "total": len(calls),
        "wrong": sum(each.error == WRONG for each in calls),
        "outside_events": len(outside),
        "failed_outside_events": len(failed),
        "silences_outside_events": len(silences),
        "first_failures": [f"{each.ended - began:.0f} s: {each.route}: {each.error}" for each in failed[:20]],
    }


def summarize_steps(results, began):
    steps = [asdict(each) | {"began": round(each.began - began)} for each in results]
    return [{key: value for key, value in step.items() if key != "ended"} for step in steps]


def find_problems(figures):
    """Yield what must not happen in any run."""
    for step in figures["steps"]:
        yield from (f"{step['step']}: {text}" for text in step["problems"])
    for key in ("wrong", "failed_outside_events", "silences_outside_events"):
        if count := figures["requests"][key]:
            yield f"requests: {count} {key.replace('_', ' ')}"
    yield from (f"the memory of {each['container']} keeps growing" for each in figures["memory"] if each["grows"])
    yield from (f"{name} exceeded its memory limit" for name in figures["out_of_memory"])


def find_gaps(figures):
    """Yield what a run with drawn events should have covered, but has not."""
    happened = {name for step in figures["steps"] for name in step["kinds"]}
    yield from (f"no time was left for {name}" for name in KINDS if name not in happened)
    for each in figures["certificates"]:
        if each["renewals"] < RENEWALS:
            yield f"the {each['side']}'s {each['kind']} certificate had only {each['renewals']} renewals"
    for kind in LEAVES:
        if sum(each["due"] for each in figures["certificates"] if each["kind"] == kind) < RENEWALS:
            yield f"fewer than {RENEWALS} {kind} certificates became due"
    if not figures["memory"]:
        yield "no container ran long enough to evaluate its memory"


def create_table(figures):
    """Return the worst figures of each kind of event. A step with two events counts for both kinds."""
    rows = []
    for name, kind in KINDS.items():
        if steps := [step for step in figures["steps"] if name in step["kinds"]]:
            counts = len(steps), sum(len(step["kinds"]) > 1 for step in steps)
            if kind.alert:
                times = "until repaired", "-", "-", _format_longest(steps, "alert_s")
            else:
                times = *(_format_longest(steps, key) for key in ("outage_s", "returned_s", "settled_s")), "-"
            verdict = "failed" if any(step["problems"] for step in steps) else "ok"
            rows.append((name, *map(str, counts), *times, _format_longest(steps, "limit_s"), verdict))
    return ("event", "runs", "paired", "longest outage", "requests back", "healthy", "alert", "limit", "result"), rows


def list_lines(figures):
    """Yield the rest of the report."""
    text = (
        "{total} requests, {wrong} wrong responses, {failed_outside_events} of {outside_events} failed outside events"
    )
    yield text.format(**figures["requests"])
    yield from (f"  {line}" for line in figures["requests"]["first_failures"])
    for each in figures["certificates"]:
        due = f", {each['due']} of them when due" if "due" in each else ""
        yield f"{each['kind']} certificate of the {each['side']}: {each['renewals']} renewals{due}"
    for each in figures["memory"]:
        yield f"{each['container']}: {', '.join(map(str, each['mib']))} MiB in {each['minutes']} minutes"
    yield from (f"problem: {problem}" for problem in figures["problems"])
    yield f"{'failed' if figures['problems'] else 'passed'} after {figures['seconds']} s with seed {figures['seed']}"


def _format_longest(steps, key):
    values = [step[key] for step in steps]
    return "never" if None in values else f"{max(values):.0f} s"
