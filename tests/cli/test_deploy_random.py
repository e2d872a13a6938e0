"""Run random sequences of deploys and other changes on a fake cluster."""

from itertools import count
from pathlib import Path

import pytest
from hypothesis import settings
from hypothesis.stateful import run_state_machine_as_test

from contracts.release_data import NAME, ReleaseData
from fakes.faults import Killer
from fakes.releases import FakeReleases, edit
from fakes.workloads import Rollout
from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Installation, ReleaseName


class Driver:
    """A new namespace in the fake cluster aks."""

    short_timeout = "8s"

    def __init__(self, fleet, meshkit, namespace):
        self.kube = fleet.world.clusters["aks"]
        self.namespace = namespace
        self.chart = Path("backend").absolute()
        self._fleet = fleet
        self._meshkit = meshkit
        self._release = ReleaseName("aks", namespace, NAME)
        self._place = ("--context=aks", f"--namespace={namespace}")
        fleet.helm.pushed.clear()

    def run(self, *arguments):
        result = self._meshkit(*arguments, *self._place)
        return result.code, result.out + result.err if result.code else result.out

    def kill(self, number, *arguments):
        self._fleet.is_killed(Killer(number, "after"), " ".join((*arguments, *self._place)))

    def helm_upgrade(self, values):
        return self._is_successful(self._fleet.helm.upgrade, Installation(self.chart, values))

    def helm_rollback(self, revision):
        return self._is_successful(self._fleet.helm.roll_back, revision)

    def edit(self, ref, patch):
        edit(self.kube, ref, patch)

    def start_pods(self, tag):
        self._fleet.helm.pushed.add(tag)
        if f"nginx:{tag}'" in str(self.kube.list("Deployment", self.namespace)):
            self.kube.rollouts["Deployment", self.namespace, NAME] = Rollout()

    def _is_successful(self, change, argument):
        try:
            change(self._release, argument, None)
        except MeshkitError:
            return False
        return True


@pytest.mark.thorough
def test_no_sequence_loses_data_that_no_plan_names(world, meshkit, monkeypatch, tmp_path):
    fleet = FakeReleases(world, meshkit, monkeypatch, tmp_path)
    numbers = count()
    examples = 200 if settings.get_current_profile_name() == "thorough" else 8
    run_state_machine_as_test(
        lambda: ReleaseData(Driver(fleet, meshkit, f"shop-{next(numbers)}")),
        settings=settings(max_examples=examples, stateful_step_count=15, derandomize=True),
    )
