"""Define how a rollout moves traffic. Without a federation, it moves none."""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.base.errors import MeshkitError
from meshkit.deploy.release_run import Run
from meshkit.deploy.routed_services import Routes


class GateError(MeshkitError):
    """Real requests show that a release is worse than the old one, or are too few to show that it isn't."""

    code = "gate_failed"


class TrafficControl:
    """The traffic of a release without exposed Services."""

    def get_routes(self) -> Routes:
        """Return the Services that must select the proxies."""
        return {}

    def describe_changes(self) -> Sequence[str]:
        """Return what the rollout would change in the mesh, even if all releases are up to date."""
        return ()

    def list_warnings(self) -> Sequence[str]:
        """Return what may not work as the user expects while the Services select the proxies."""
        return ()

    def begin(self, _run: Run, /) -> None:
        """Prepare the mesh for a rollout."""

    def begin_rollback(self, _run: Run, /) -> None:
        """Take the traffic from the clusters that have not passed their gates."""

    def hold(self, _run: Run, _wave: Sequence[str], /, *, force: bool = False) -> None:
        """Drain a wave. Without ``force``, raise MeshkitError if the other clusters can't take its requests."""

    def admit(self, _run: Run, _wave: Sequence[str], /, *, force: bool = False) -> None:
        """Return the traffic to a wave. Without ``force``, do that in steps, and raise GateError if one fails."""

    def finish(self, _run: Run, /) -> None:
        """Remove from the mesh what no release needs anymore."""
