"""Carry out the actions of scripts/bench-partial."""

import json
import tempfile
import time
from contextlib import contextmanager
from dataclasses import asdict, replace
from pathlib import Path

from bench.command import say
from lab_clusters import PREFIX, WORKER, open_lab
from partial import grid, trial
from partial.injection import injected
from partial.scene import Scene
from roles import use_on_call

NAMES = (f"{PREFIX}{WORKER}-part-a", f"{PREFIX}{WORKER}-part-b")


def run(options):
    cases = list(enumerate(grid.draw(options.seed, options.faults, options.clean, options.cell), 1))
    folder = options.folder or Path(tempfile.mkdtemp(prefix="meshkit-partial-"))
    folder.mkdir(parents=True, exist_ok=True)
    say(f"writing the cases of seed {options.seed} to {folder}")
    results = []
    with _open_scene(options) as scene, tempfile.TemporaryDirectory() as home:
        user = scene.lab if options.administrator else use_on_call(scene.lab, Path(home))
        scene.resume()
        time.sleep(trial.WARM_UP_S)
        problems = trial.settle(scene)
        assert not problems, f"status has problems before the first case: {problems}"
        for number, case in cases:
            if not options.only or number in options.only:
                results.append(_run_case(scene, user, case, folder / f"{number:02}.json"))
    return _count(results)


def inject(options):
    fault = grid.list_cells(options.cell)[0]
    fault = replace(fault, direction=options.direction, percent=options.percent)
    with _open_scene(options) as scene:
        scene.resume()
        with injected(scene, fault) as replicas:
            say(" ".join(("injected", str(fault), *replicas.faulty)))
            return scene.measure(time.time(), time.time() + options.seconds)


def install(options):
    with _open_scene(options) as scene:
        _install(scene)
    return {"clients": "calling"}


def pause(options):
    with _open_scene(options) as scene:
        scene.pause()
    return {"clients": "paused"}


def resume(options):
    with _open_scene(options) as scene:
        scene.resume()
    return {"clients": "calling"}


def cells(options):
    left_out = {each: f"left out: {reason}" for reason, patterns in grid.MEANINGLESS.items() for each in patterns}
    return {each.cell: "drawn" for each in grid.list_cells(options.cell)} | left_out


@contextmanager
def _open_scene(options):
    with open_lab(options.clusters, NAMES) as lab:
        scene = Scene(lab)
        if not options.clusters:
            _install(scene)
        yield scene


def _install(scene):
    scene.lab.meshkit("federate", *scene.lab.names, "--chart", "light", "--gateways", "2", "--observer")
    scene.install()


def _run_case(scene, user, case, file):
    result = trial.run_case(scene, user, case)
    file.write_text(f"{result}\n")
    repaired = time.time()
    unsettled = [] if case == grid.QUIET and result.score.passes else trial.settle(scene)
    settling_s = time.time() - repaired
    file.write_text(json.dumps(asdict(result) | {"unsettled": unsettled, "settling_s": settling_s}, indent=1) + "\n")
    remark = f" | UNSETTLED {', '.join(unsettled)}" if unsettled else ""
    say(f"{file.stem} {_describe(result)} | {repaired - result.began:.0f}+{settling_s:.0f} s{remark}")
    return result


def _describe(result):
    score = result.score
    trace = result.trace.output
    cause = "{code} at {hop}".format(**trace["cause"]) if trace.get("cause") else "no cause"
    codes = sorted({each["code"] for each in result.status.output.get("problems", ())})
    mistakes = {"FALSELY HEALTHY": score.falsely_healthy, "BLAMES": score.blamed, "NO ANSWER": score.unanswered}
    parts = [
        f"{'right' if score.is_right else 'WRONG'} {result.name}",
        "loss {loss:.0%}, p90 {p90_s:.2f} s".format(**result.client) + (", hidden" if score.is_hidden else ""),
        f"trace {trace.get('verdict')}, {cause}",
        f"status {', '.join(codes) or '-'}",
        *(f"{title} {', '.join(names)}" for title, names in mistakes.items() if names),
    ]
    return " | ".join(parts)


def _count(results):
    faults = [each.score for each in results if each.fault]
    clean = [each.score for each in results if not each.fault]
    return {
        "faults": len(faults),
        "right_place": sum(each.is_right for each in faults),
        "hidden": sum(each.is_hidden for each in faults),
        "hidden_with_right_place": sum(each.is_hidden and each.is_right for each in faults),
        "trace_falsely_healthy": sum("trace" in each.falsely_healthy for each in faults + clean),
        "status_falsely_healthy": sum("status" in each.falsely_healthy for each in faults + clean),
        "blames_healthy_part": sum(bool(each.blamed) for each in faults),
        "unanswered": sum(bool(each.unanswered) for each in faults + clean),
        "clean_runs": len(clean),
        "clean_runs_right": sum(each.is_right for each in clean),
    }
