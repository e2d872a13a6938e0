"""CI doesn't run the areas and the benchmarks, so check here that the names that they take from meshkit exist."""

import ast
import pkgutil
from pathlib import Path
from types import ModuleType

from linux_only import needs_linux

ROOT = Path(__file__).parents[1]


def find_missing_names(source):
    """Return each ``module.name`` in the source that an imported module of meshkit lacks."""
    nodes = list(ast.walk(ast.parse(source)))
    imported = {
        alias.asname or alias.name: (node.module, alias.name)
        for node in nodes
        if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("meshkit")
        for alias in node.names
    }
    values = {name: pkgutil.resolve_name(".".join(parts)) for name, parts in imported.items()}
    # A variable or parameter can have the name of a module, and hide it.
    variables = {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}
    variables |= {node.arg for node in nodes if isinstance(node, ast.arg)}
    modules = {name: value for name, value in values.items() if isinstance(value, ModuleType) and name not in variables}
    return [
        ast.unparse(node)
        for node in nodes
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id in modules
        if not hasattr(modules[node.value.id], node.attr)
    ]


def test_renamed_function_is_found():
    source = "from meshkit.lab import topology\ntopology.check_name(topology.renamed)"
    assert find_missing_names(source) == ["topology.renamed"]


@needs_linux("the modules of the lab and of pods")
def test_areas_and_benchmarks_use_only_existing_names():
    files = [*ROOT.glob("integration/**/*.py"), *ROOT.glob("scripts/**/*.py"), *ROOT.glob("scripts/bench-*")]
    missing = {str(file.relative_to(ROOT)): find_missing_names(file.read_text()) for file in files}
    assert {file: names for file, names in missing.items() if names} == {}
