"""Declare the keeper's program."""

from meshkit.clusters.programs.pod_program import RUNTIME, Program

KEEPER = Program(
    name="keeper",
    module="meshkit.mesh.keeper.pod.keeper_main",
    files=(
        RUNTIME,
        "meshkit/mesh/consul/capabilities.py",
        "meshkit/mesh/consul/consul_names.py",
        "meshkit/mesh/keeper/pod/*.py",
    ),
)


def get_archive_name() -> str:
    """Return the name of the ConfigMap with the keeper's program from this version of meshkit."""
    return f"mesh-keeper-{KEEPER.digest[:12]}"
