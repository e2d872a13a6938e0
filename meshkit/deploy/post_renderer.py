"""Check and change the objects that Helm is about to install. Helm runs this module as a post-renderer."""

from __future__ import annotations

import json
import sys
from collections.abc import Collection, Sequence

from meshkit.base.errors import MeshkitError
from meshkit.base.yaml.yaml_writer import dump_yaml
from meshkit.deploy import rendered_objects, routed_services
from meshkit.deploy.routed_services import Routes

REFUSAL = "refusing to delete"
"""Starts the error about missing objects. Only its text gets through Helm to the caller."""


def get_program(routes: Routes, required: Collection[str] = ()) -> Sequence[str]:
    """Return the command, which is empty without work. ``required`` has titles such as ``secret/db``."""
    settings = json.dumps({"routes": routes, "required": sorted(required)})
    return (sys.executable, "-P", "-m", __name__, settings) if routes or required else ()


def render(content: bytes, routes: Routes, required: Collection[str]) -> bytes:
    """Return the YAML with routed Services. Leave the text of all other objects as it is.

    Raise MeshkitError if a required object is missing, which happens if the chart renders differently than in the plan.
    """
    objects = rendered_objects.parse(content) if required else []
    titles = {rendered_objects.get_title(each) for each in objects if not rendered_objects.is_hook(each)}
    if missing := sorted({*required} - titles):
        raise MeshkitError(f"{REFUSAL} {', '.join(missing)}, which the plan did not name")
    if not routes:
        return content
    documents: list[bytes] = []
    for text in rendered_objects.SEPARATOR.split(content):
        objects = rendered_objects.parse(text) if b"Service" in text else []
        changed = routed_services.route(objects, routes)
        documents += [text] if changed == objects else [dump_yaml(each).encode() for each in changed]
    return b"".join(b"---\n" + each for each in documents)


def main() -> None:
    """Copy YAML from stdin to stdout."""
    try:
        sys.stdout.buffer.write(render(sys.stdin.buffer.read(), **json.loads(sys.argv[1])))
    except MeshkitError as error:
        sys.exit(error.text)


if __name__ == "__main__":
    main()
