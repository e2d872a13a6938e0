"""Test that the table from commands to Python methods has every command and every method."""

import typer

from compatibility import surface
from compatibility.python_methods import METHODS, WITHOUT_METHOD
from meshkit import Fleet, Mesh
from meshkit.cli.app import app


def find_options() -> dict[str, set[str]]:
    """Return the options of each command and each group of commands."""
    found: dict[str, set[str]] = {}
    for group, names in surface.find_commands(typer.main.get_command(app), "meshkit", None):
        found.setdefault(group.removeprefix("command meshkit").strip(), set()).update(names)
    return found


def test_table_has_every_command() -> None:
    commands = find_options().keys() - {""}
    groups = {name.rpartition(" ")[0] for name in commands}
    missing = commands - groups - METHODS.keys() - {*WITHOUT_METHOD}
    assert [name for name in missing if name.split()[0] not in WITHOUT_METHOD] == []


def test_table_has_only_existing_commands_and_options() -> None:
    options = find_options()
    for line in (*METHODS, *WITHOUT_METHOD):
        command = line.partition(" --")[0]
        assert command in options
        assert {word for word in line.split() if word.startswith("--")} <= options[command]


def test_table_has_exactly_the_public_methods() -> None:
    public = {f"{kind.__name__}.{name}" for kind in (Fleet, Mesh) for name in vars(kind) if not name.startswith("_")}
    assert {name for names in METHODS.values() for name in names} == public - {"Fleet.mesh"}
