"""Test the replacement of a lost primary, and its return."""

import pytest

from fakes.faults import Killer
from fakes.promotions import PARTS
from meshkit.mesh.federation.promotion import root_handover, server_roles
from meshkit.mesh.federation.rotation import mesh_ca, token_rotation

FORCE = "promote eks --unreachable --yes"
SURVIVORS = ("eks", "gke")


def test_survivors_continue_with_new_secrets(team):
    team.run("expose aks/shop/backend gke/shop/backend --to eks/web --to aks/web")
    team.run("probe schedule --yes")
    old = team.world.state.secrets()
    team.lose("aks")

    done = team.run(FORCE)

    assert "meshkit can't know them" in done.err
    team.check_primary("eks", SURVIVORS)
    new = team.world.state.secrets()
    assert new.gossip != old.gossip
    assert not new.all_tokens & old.all_tokens
    (exposure,) = team.world.state.identity().federation.exposures
    assert (exposure.datacenters, [str(each) for each in exposure.callers]) == (("gke",), ["eks/web"])
    assert "former_primary_left" in team.list_problems()
    team.run("leave aks --skip aks --yes")
    assert "former_primary_left" not in team.list_problems()


def test_sidecars_are_rebuilt_once_all_survivors_have_the_new_root(team):
    def read_defaults():
        (entry,) = team.world.context(state=team.world.state).consul("eks").config_entries("proxy-defaults")
        return entry["Config"]

    before = read_defaults()
    team.lose("aks")
    team.stop_before(FORCE, mesh_ca, "wait_for_root")
    assert read_defaults().keys() - before.keys() == {root_handover.MARKER}
    team.run(FORCE)
    assert read_defaults() == before


def test_primary_that_responds_to_the_survivors_is_not_replaced(team):
    team.world.clusters["aks"].faults.unreachable = True
    assert "still responds to the Consul servers of eks" in team.fail(FORCE)
    assert "meshkit promote eks --unreachable" in team.fail("promote eks --yes")


def test_plan_names_what_a_lagging_successor_undoes(team):
    team.run("allow web api")
    team.world.wan.cut("aks", "eks")
    team.run("intentions delete web api")
    team.world.wan.store("gke")  # replicates
    team.lose("aks")
    assert "gke: create intention from web to api: allow" in team.run(f"{FORCE} --dry-run").out
    assert "eks: delete intention from web to api: allow" in team.run("promote gke --unreachable --dry-run").out


def test_other_lost_datacenters_leave_too(team):
    team.lose("aks")
    team.lose("gke")
    assert "add --skip gke" in team.fail(FORCE)
    team.run(f"{FORCE} --skip gke")
    team.check_primary("eks", ("eks",))


def test_machine_without_current_secrets_needs_a_backup(team):
    backup = team.folder / "backup"
    team.copy_state("outdated")
    team.run("rotate gossip-key")
    team.run(f"backup {backup}")
    team.lose("aks")
    for machine in ("outdated", "empty"):
        team.use(machine)
        assert "--backup FILE" in team.fail(FORCE)
    team.run(f"{FORCE} --backup {backup} --dry-run")
    assert not (team.folder / "empty" / "mesh").exists()

    team.run(f"{FORCE} --backup {backup}")

    team.check_primary("eks", SURVIVORS)


def test_changes_of_other_machines_survive(team):
    team.copy_state("outdated")
    team.run("expose gke/shop/backend --to eks/web")
    team.lose("aks")
    team.use("outdated")
    team.run(FORCE)
    assert len(team.world.state.identity().federation.exposures) == 1


def test_unfinished_rotation_does_not_block_the_replacement(team):
    team.stop_before("rotate tokens", token_rotation.mesh_workloads, "restart")
    assert "meshkit rotate tokens" in team.fail("promote eks --yes")
    team.lose("aks")
    team.run(FORCE)
    team.check_primary("eks", SURVIVORS)


@pytest.mark.parametrize(("module", "function"), [(root_handover, "share_key"), (server_roles, "start_secondaries")])
def test_loss_of_old_primary_during_planned_promotion(team, module, function):
    team.stop_before("promote eks --yes", module, function)
    team.lose("aks")
    team.run(FORCE)
    team.check_primary("eks", SURVIVORS)


@pytest.mark.parametrize(
    ("module", "function"), [(root_handover, "share_key"), (server_roles, "_confirm_late_changes")]
)
def test_loss_of_new_primary_during_planned_promotion(team, module, function):
    team.stop_before("promote eks --yes", module, function)
    team.lose("eks")
    team.run("promote aks --unreachable --yes")
    team.check_primary("aks", ("aks", "gke"))


@pytest.mark.parametrize("has_returned", [False, True])
def test_old_state_directory_cannot_undo_the_promotion(team, has_returned):
    backup = team.folder / "backup"
    team.run("allow web api")
    team.run(f"backup {backup}")
    team.copy_state("outdated")
    team.lose("aks")
    team.run(FORCE)
    if has_returned:
        team.bring_back("aks")
    before = team.read_clusters(SURVIVORS)
    team.use("outdated")

    for line in (
        "federate",
        "expose gke/shop/backend --to eks/web",
        "intentions delete web api",
        "leave eks --yes",
        "destroy --yes --skip-unreachable",
        "rotate tokens",
        f"restore {backup} --yes",
        "promote gke --yes",
        "promote gke --unreachable --yes",
    ):
        team.fail(line)
        assert team.read_clusters(SURVIVORS) == before, line

    assert "meshkit promote eks" in team.list_problems()["primary_differs"]
    team.run("promote eks --yes")
    team.check_primary("eks", SURVIVORS)


def test_machine_without_state_never_chooses_the_returned_primary(team):
    team.lose("aks")
    team.run(FORCE)
    team.bring_back("aks")
    team.use("empty")
    assert "name only the other clusters with --context" in team.fail("status")
    assert "former primary aks" in team.meshkit("status", "--context", "eks", "--context", "gke").out


def test_former_primary_rejoins_only_without_its_data(team):
    team.lose("aks")
    team.run(FORCE)
    assert "meshkit leave aks --skip aks" in team.fail("leave aks --yes")
    team.bring_back("aks")
    assert "meshkit leave aks, then let it rejoin: meshkit federate aks" in team.list_problems()["former_primary_left"]
    assert "meshkit leave aks" in team.fail("federate aks")
    assert "meshkit leave aks" in team.fail("promote aks --yes")

    assert "persistentvolumeclaim" in team.run("leave aks --dry-run").out
    team.run("leave aks --yes")
    team.run("federate aks")

    team.check_primary("eks", ("eks", "gke", "aks"))
    team.run(team.list_problems()["secrets_leaked"].partition("meshkit ")[2])
    assert team.list_problems() == {}


@pytest.mark.long
@pytest.mark.parametrize("part", range(PARTS))
def test_replacement_continues_after_kill_at_any_write(create_team, part):
    counter = Killer(at_write=0)
    team = create_team()
    team.lose("aks")
    with team.watching(counter):
        team.run(FORCE)
    assert counter.writes > 50
    for place in range(1 + part, counter.writes + 1, PARTS):
        team = create_team()
        team.lose("aks")
        team.kill(FORCE, Killer(place, "after"))
        team.check_bootstrap(SURVIVORS)
        team.run(FORCE)
        team.run("federate")  # the kill may have followed the decisive write of the last step
        team.check_primary("eks", SURVIVORS)
