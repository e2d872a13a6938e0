"""Declare the keeper's program."""

from meshkit.pods.program import INSIDE, Program

KEEPER = Program(
    name="keeper",
    module="meshkit.keeper.pod.main",
    files=(INSIDE, "meshkit/consul/names.py", "meshkit/keeper/pod/*.py", "meshkit/keeper/pod/gateway/*.py"),
)


def get_archive_name() -> str:
    """Return the name of the ConfigMap with the keeper's program from this version of meshkit."""
    return f"mesh-keeper-{KEEPER.digest[:12]}"
