"""Measure connectivity and latency with probes.

    Probe (what, how often) --engine--> Sample (one observation)
    Sample --summary--> Summary (one series in one window) --expect--> Verdict

Mechanisms only measure. Expectations are compared with the summaries later. Only DNS answers are compared at once,
because a summary stores only the last one.

``specs`` and ``control`` run on the user's machine. ``bundle`` packs all other modules for the clusters, so they can
import only the few parts of meshkit that it lists.
"""
