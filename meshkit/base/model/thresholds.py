"""Define when a path counts as lossy or slow. ``docs/reference/thresholds.md`` lists the values for users.

Programs in pods contain this module, so it imports nothing.
"""

MAX_LOSS = 0.01
"""The largest share of probes, connections or requests that a healthy path loses."""
HEALTHY_LOSS = 0.001
"""The share of lost packets at which a link must stay quiet."""
MIN_LOST = 2
"""A single loss can be chance, however few were sent."""
HEAVY_LOSS = 0.1
"""The share of lost packets that can make a small request fail, because TCP does not resend packets fast enough."""
MIN_BREAKING_LOST = 3
"""An exposed port is broken if it is lossy, and its callers have lost at least this many requests."""
OUTAGE_LOST = 4
OUTAGE_GAP = 20
"""An outage sends a notification, so it needs more losses, with at most this many good probes between any two."""
END_SPACINGS = 7
"""Loss ends after this many times its mean distance without one. By chance, that follows 1 loss in 1,000."""

# Scheduled probes are slow if they exceed their usual latency by a share, and by a margin for the measurement's noise.
SLOW_SHARE = 0.5
KERNEL_MARGIN_S = 0.02
"""The margin for one round trip that the kernel has measured."""
PROCESS_MARGIN_S = 0.1
"""The margin for any other single probe, which includes the delays in busy processes."""
SLOW_DEVIATIONS = 4
"""The margin for a single probe is at least this many mean deviations, as in RFC 6298."""

# A trace doesn't know a path's usual latency, so its limits are absolute.
SLOW_RESPONSE_S = 1.0
"""The time above which a response is slow, without the round trips of the network."""
SLOW_STEP_S = SLOW_RESPONSE_S / 2
"""The time above which one step of a request is slow, such as a lookup or a handshake."""
SLOW_ROUND_TRIP_S = 0.4
"""Light in fiber needs 0.2 s to the other side of the earth and back."""


def is_lossy(lost: float, sent: float) -> bool:
    """Return whether a path loses more than a healthy one."""
    return lost >= MIN_LOST and lost > MAX_LOSS * sent


def is_breaking(lost: float, sent: float) -> bool:
    """Return whether callers lose so many requests that their path is broken."""
    return lost >= MIN_BREAKING_LOST and is_lossy(lost, sent)


def get_slow_limit_s(usual_s: float, margin_s: float) -> float:
    """Return the latency above which a path with this usual latency is slow."""
    return usual_s + max(SLOW_SHARE * usual_s, margin_s)
