"""Tell from an object's managedFields which fields people have edited, and which fields controllers own."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection
from functools import reduce
from typing import Any

from meshkit.base.kubernetes import merge_values
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.deploy import rendered_objects

EDITORS = ("kubectl", "oc", "k9s", "dashboard", "Mozilla", "node-fetch", "curl")
"""The field managers of tools for people. Headlamp sends the browser's name, and Lens that of its HTTP library."""

INSTALLERS = ("helm", "meshkit", "before-first-apply")


def get_edited(live: Manifest) -> Manifest | None:
    """Return the fields that people have set, or None."""
    return _get_fields(live, lambda manager: _is_among(manager, EDITORS)) or None


def is_edited(live: Manifest) -> bool:
    """Return whether people have set fields of an object."""
    return get_edited(live) is not None


def list_edits(wanted: Manifest, live: Manifest) -> list[str]:
    """Return a line for each wanted field that people have given another value. An upgrade undoes these changes."""
    return list(rendered_objects.compare(wanted, _accept(wanted, live, get_edited(live))))


def accept_controllers(wanted: Manifest, live: Manifest) -> Manifest:
    """Return the wanted object with the live values of the fields that controllers have taken over."""
    fields = _get_fields(live, lambda manager: not _is_among(manager, (*EDITORS, *INSTALLERS)))
    return dict(_accept(wanted, live, fields))


def find_item(fields: Manifest, item: Manifest) -> Manifest | None:
    """Return the fields of an item, from those of its list."""
    keyed = ((json.loads(name[2:]), below) for name, below in fields.items() if name.startswith("k:"))
    return next((below for key, below in keyed if key.items() <= item.items()), None)


def _accept(wanted: Any, live: Any, fields: Manifest | None) -> Any:
    if fields is None or (live is None and fields):
        return wanted
    if isinstance(wanted, dict) and isinstance(live, dict):
        return {name: _accept(value, live.get(name), fields.get(f"f:{name}")) for name, value in wanted.items()}
    if not fields:
        return live
    if not (wanted and (key := rendered_objects.find_key(wanted, live))):
        return wanted
    items = {each[key]: each for each in live}
    return [_accept(each, items.get(each[key]), find_item(fields, items.get(each[key], {}))) for each in wanted]


def _get_fields(live: Manifest, is_chosen: Callable[[str], bool]) -> Manifest:
    entries = live["metadata"].get("managedFields") or ()
    chosen = (each.get("fieldsV1") or {} for each in entries if is_chosen(each.get("manager", "")))
    return reduce(merge_values, chosen, {})


def _is_among(manager: str, names: Collection[str]) -> bool:
    return any(f"{manager}-".startswith(f"{name}-") for name in names)
