"""Measure connectivity and latency with probes, on any clusters.

    Probe (what, how often) --engine--> Sample (one observation)
    Sample --probe_summary--> Summary (one series in one window) --expect--> Verdict

``mechanisms`` only measure, with the sockets of ``transport``. ``evaluation`` compares expectations with the summaries
later. Only DNS answers are compared at once, because a summary stores only the last one.

``specs``, ``control``, ``plain`` and ``node_control`` run on the user's machine. The agent in ``pod`` and its
dependencies can import only the modules that ``control.agent_program`` lists.

May import: deploy, clusters, lab, base.
"""
