"""Combine what the layers of one path and its trains of packets show.

One series alone can't tell a short cut from chance, a resent packet from a slow server, or when a loss has ended.
"""

from __future__ import annotations

from collections.abc import Callable

from meshkit.probes.outages.episode_detection import DOWN, MAX_SILENCE_S, Detector, Observation, SeriesTracker
from meshkit.probes.outages.outage_records import LARGE_PACKETS, Episode, Kind
from meshkit.probes.outages.packet_loss import LossTracker, PacketCount
from meshkit.probes.reasons import OK


class PathTracker:
    """Follows the path to one cluster. ``create`` returns a new episode of packets with a kind and a start."""

    def __init__(self, create: Callable[[Kind, float], Episode]) -> None:
        self.layers: list[SeriesTracker] = []
        self.loss = LossTracker(create)
        self._large = Detector(DOWN, create)
        self._measured_at = 0.0

    def resume(self, episode: Episode) -> None:
        """Continue an episode of packets of an earlier process or schedule."""
        (self._large if episode.kind == "down" else self.loss).resume(episode)
        self._measured_at = max(self._measured_at, episode.until)

    def add_probe(self, layer: SeriesTracker, probe: Observation) -> None:
        """Add a probe of one of the layers. On a lossy link, only the kernel's round trips show the latency."""
        is_delayed = self.loss.is_suspect and not probe.is_from_kernel
        layer.add(probe._replace(latency_s=0.0) if is_delayed else probe)
        if layer.down.streak:
            self._confirm_failures()

    def add_train(self, network: SeriesTracker, count: PacketCount) -> None:
        """Add a train that followed a probe of the network. Its expectations can allow loss."""
        self.cut_off_before(count.began)
        self._measured_at = count.began
        if self.loss.add(count, is_allowed=network.tolerance.allows_loss):
            for layer in self.layers:
                layer.loss.end_early()
        if count.passes_large is not None:
            result = Observation(count.began, count.began, OK if count.passes_large else LARGE_PACKETS)
            self._large.add(result, is_bad=not count.passes_large)
            self._confirm_failures()

    def cut_off_before(self, moment: float) -> None:
        """Close the episodes of packets if the path has had no train for a long time."""
        if abs(moment - self._measured_at) > MAX_SILENCE_S:
            self.loss.close()
            self._large.close()

    def _confirm_failures(self) -> None:
        """Count the failures on all layers together. A short fault may hit only one probe of each layer."""
        detectors = (self._large, *(each.down for each in self.layers))
        failing = [each for each in detectors if each.streak and each.rule == DOWN]
        times = [time for each in failing if each.streak for time in (each.streak.began, each.streak.last)]
        if len(failing) >= DOWN.probes and max(times) - min(times) >= DOWN.span_s:
            for detector in failing:
                detector.confirm()
