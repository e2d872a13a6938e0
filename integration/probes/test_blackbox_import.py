"""Import generated modules, run blackbox_exporter and meshkit against the same servers, and compare the verdicts."""

from collections import Counter
from contextlib import ExitStack

import pytest
from datapath.programs import HOST
from probes.blackbox_imports import ask_blackbox, ask_meshkit, import_pairs
from probes.blackbox_pairs import SECRET, Pair, Pairs
from protocols.servers import serve_grpc


@pytest.mark.parametrize("seeds", [range(300), pytest.param(range(300, 2000), marks=pytest.mark.long)], ids=len)
def test_verdicts_agree_unless_import_has_reported_difference(tmp_path, seeds):
    with ExitStack() as stack:
        made = Pairs(tmp_path, stack)
        for seed in seeds:
            made.add(seed)
        result, entries = import_pairs(made.found, tmp_path)
        expected = ask_blackbox(made.found, tmp_path)
        samples = ask_meshkit(result, entries)
    assert (result.omissions, samples.keys()) == ((), expected.keys())
    assert SECRET not in f"{result} {samples}"

    reported = {(each.key.split(".")[1], each.text) for each in result.differences}
    counts = Counter()
    unexplained = []
    for name, pair in made.found.items():
        excuses = sorted(text for text in pair.excuses if (name, text) in reported)
        if samples[name].ok == expected[name]:
            counts["both pass" if expected[name] else "both fail"] += 1
        elif excuses:
            counts[f"only {'blackbox_exporter' if expected[name] else 'meshkit'} passes: {excuses[0]}"] += 1
        else:
            unexplained.append(f"{name}: {samples[name].reason} {samples[name].detail}: {pair}"[:2000])
    lines = [f"{number:5} {text}" for text, number in counts.most_common()]
    print(*lines, *unexplained, sep="\n")  # noqa: T201 - docs/reference/tested.md has these counts
    assert not unexplained
    assert min(counts["both pass"], counts["both fail"]) > len(seeds) / 4


def test_verdicts_of_grpc_agree(tmp_path):
    module = {"prober": "grpc", "grpc": {"preferred_ip_protocol": "ip4"}}
    with ExitStack() as stack:
        ports = {state or "none": stack.enter_context(serve_grpc(state)) for state in ("SERVING", "NOT_SERVING", "")}
        pairs = {name: Pair(module, f"{HOST}:{port}", None) for name, port in ports.items()}
        pairs["unknown"] = Pair({"prober": "grpc", "grpc": {"service": "other"}}, pairs["SERVING"].target, None)
        samples = ask_meshkit(*import_pairs(pairs, tmp_path))
        assert {name: sample.ok for name, sample in samples.items()} == ask_blackbox(pairs, tmp_path)
    assert [name for name, sample in samples.items() if sample.ok] == ["SERVING"]
